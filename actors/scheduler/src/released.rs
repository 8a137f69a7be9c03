//! Released items that working code no longer uses. They keep their paths and their behaviour.

// The database was in this crate, and released programs name it here.
pub use nbos_control::{
    Command, ControlHandle, ControlMachine, ControlState, Document, Documents, Duty, Error, Extent, GpuModel, HostLoad,
    HostPhase, HostRecord, JournalPage, JournalRequest, KernelRecord, MAX_DOCUMENT, Mark, Move, NAME_PREFIX, Outcome,
    People, PeopleCommand, Phase, Placement, Policy, Provider, RemainingReplica, RemainingReplica as Left,
    ScaleCommand, ScaledHost, ScaledHosts, ScalingInfo, SessionChange, SessionRecord, Step, TokenHash, TokenRecord,
    Undone, Why,
};

use crate::Arguments;

/// The service of the control group.
pub struct Scheduler;

nbos_consensus::named_service!(Scheduler, Arguments);
