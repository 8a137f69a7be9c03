//! The control group: which hosts and kernels there are, and where each kernel's replicas live.
//!
//! `state` is the replicated state machine with its `moves` and `scaled` hosts. [`Planner`] is the shell around the policy (`nbos-policy`), which
//! decides; `mover` and `scaling` carry that out on the group's leader. `actor` is the scheduler that serves on a control node,
//! [`ControlHandle`] what every node uses to read the state and to ask for changes.

mod actor;
mod choice;
mod client;
mod documents;
mod environments;
mod error;
mod foreign;
mod handle;
mod idle;
mod learned;
mod left;
mod load;
mod machine;
mod migrate;
mod mover;
mod moves;
mod options;
mod people;
mod planner;
mod progress;
mod protocol;
mod rehome;
mod relocator;
mod scaled;
mod scaling;
mod sessions;
mod state;
mod supply;
mod view;

pub use actor::{Arguments, Scheduler};
pub use documents::{Document, Documents, MAX_DOCUMENT};
pub use error::Error;
pub use handle::ControlHandle;
pub use idle::Idle;
pub use left::RemainingReplica;
pub use load::{GpuModel, HostLoad, Loads};
pub use machine::ControlMachine;
pub use moves::{Mark, Move, Phase, Step, Undone, Why};
pub use options::{Hosts, Options, Policy, Provider};
pub use people::{People, PeopleCommand, TokenHash, TokenRecord};
pub use planner::{JournalPage, JournalRequest, Planner, ScalingInfo};
pub use scaled::{HostPhase, NAME_PREFIX, ScaleCommand, ScaledHost, ScaledHosts};
pub use scaling::is_command;
pub use sessions::SessionChange;
pub use state::{Command, ControlState, Duty, HostRecord, KernelRecord, Outcome, Placement, SessionRecord};
pub use view::Extent;
