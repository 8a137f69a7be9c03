//! The cluster's database: members, hosts, kernels and their replicas, sessions, people, environments and JupyterLab's documents.
//!
//! [`ControlState`] is the state of the control group, and `command` has the entries of its log. [`ControlHandle`] is every node's way
//! to read the state and to ask for changes. A node without a replica follows the changes (`view`). The scheduler (`nbos-scheduler`)
//! answers the requests, because some of them need its decisions.

mod client;
mod command;
mod documents;
mod environments;
mod error;
mod facts;
mod foreign;
mod handle;
mod learned;
mod live_rules;
mod location;
mod machine;
mod membership;
mod migrate;
mod moves;
mod operating;
mod own_tokens;
mod patient_drain;
mod people;
mod released;
mod request;
mod restore;
mod scaled;
mod scheduling;
mod sessions;
mod standing;
mod state;
mod view;

pub use documents::{Document, Documents, MAX_DOCUMENT};
pub use error::Error;
pub use handle::ControlHandle;
pub use learned::Learned;
pub use live_rules::LiveRules;
pub use machine::ControlMachine;
pub use membership::{
    Applicant, JoinKey, JoinProof, Member, MemberChange, MemberService, PEER_PATH, PeerRequest, Roster, Seat,
};
pub use moves::{MAX_MOVES, Mark, Move, Phase, Step, Undone, Why};
pub use nbos_policy::{JournalPage, MAX_REPLICAS};
pub use people::{People, PeopleCommand, TokenHash, TokenRecord};
pub use released::{Command, ROSTER, Relocation};
#[doc(hidden)]
pub use released::{backup, wire};
pub use scaled::{HostPhase, NAME_PREFIX, ScaleCommand, ScaledHost, ScaledHosts};
pub use scheduling::{GpuModel, HostLoad, JournalRequest, Policy, Provider, RemainingReplica, ScalingInfo};
pub use sessions::SessionChange;
pub use state::{ControlState, Duty, HostRecord, KernelRecord, Outcome, Placement, SessionRecord};
pub use view::Extent;

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::command::ControlCommand;
    pub use crate::location::{Crowding, Location, Locations};
    pub use crate::membership::open_tokens::{JoinRole, OpenToken, open_tokens, restrict_token, withdraw_token};
    pub use crate::own_tokens::{Terms, expired_tokens};
    pub use crate::patient_drain::LongCells;
    pub use crate::request::{CONTROL_PATH, ControlRequest, propose, watch};
    pub use crate::restore::Backup;
    pub use crate::scaled::{set_start_failure, start_failure};
    pub use crate::standing::{Registrar, Standing, Subject};
}
