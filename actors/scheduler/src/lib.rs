//! The scheduler: connects the scheduling policy to a live cluster, and answers for the cluster's database (`nbos-control`).
//!
//! `actor` serves on each control node. [`Planner`] is the shell around the policy (`nbos-policy`), which decides; `mover` and `scaling`
//! carry that out on the control group's leader. A [`PolicyFactory`] and a [`HostProvider`] replace our own policy and providers.

mod actor;
mod choice;
mod forks;
mod growth;
mod idle;
mod left;
mod load;
mod mover;
#[cfg(test)]
mod moves_tests;
mod options;
mod planner;
mod progress;
mod rehome;
mod relocator;
mod scaling;
mod supply;

pub use actor::{Arguments, Scheduler};
pub use idle::Idle;
pub use load::Loads;
// The database was in this crate, and released programs name it here.
pub use nbos_control::{
    Command, ControlHandle, ControlMachine, ControlState, Document, Documents, Duty, Error, Extent, GpuModel, HostLoad,
    HostPhase, HostRecord, JournalPage, JournalRequest, KernelRecord, MAX_DOCUMENT, Mark, Move, NAME_PREFIX, Outcome,
    People, PeopleCommand, Phase, Placement, Policy, Provider, RemainingReplica, RemainingReplica as Left,
    ScaleCommand, ScaledHost, ScaledHosts, ScalingInfo, SessionChange, SessionRecord, Step, TokenHash, TokenRecord,
    Undone, Why,
};
pub use options::{Hosts, Options};
pub use planner::{Planner, PolicyFactory};
pub use scaling::{HostProvider, Provided, ProviderFuture, is_command};
