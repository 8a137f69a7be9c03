//! Keeps the processes of one user away from other users and from the node.
//!
//! [`helper`] is the only part of nbos that needs root. A node asks it, through a [`Helper`], to start a program under a user's account, in a
//! cgroup, with a [`View`] of the file system. The rest needs no rights: [`Links`] for directories that users write to, and [`lineage`] for
//! processes that run under the node's own account.

mod cgroup;
mod client;
mod family;
pub mod helper;
pub mod lineage;
mod links;
mod listener;
mod protocol;
mod shared;
mod sys;
pub mod uvm;

pub use cgroup::{Cgroup, is_isolated, user_of};
pub use client::{Helper, Job, JobHandle};
pub use links::{Anchored, Links};
pub use listener::Listener;
pub use protocol::{Access, Ended, Level, Limits, Offence, OutOfMemory, Start, Tenant, View};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::family::{Family, Pace};
    pub use crate::shared::{Grant, Right, SharedFolder, SharedFolders};
}
