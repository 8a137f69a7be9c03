//! A notebook kernel: one replica on one host.
//!
//! A kernel is three replicas of one command log. The replica that runs cells is the *executor*; the others apply what
//! it commits to their own Python process, so that any of them can run the next cell. `core` decides, `state` is
//! what the log agrees on, `replica` performs. The Python processes are `nbos-python`.

mod core;
mod outbox;
mod packing;
mod released;
mod replica;
mod state;
mod variables;

pub use self::core::{HistoryBounds, PlannedStop};
pub use outbox::Outbox;
pub use released::*;
pub use replica::{Holder, Holders, HostServices, KernelLimits, ReplicaHandle, Sleepers, Summary};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub mod fuzz;

    pub use crate::replica::{Assignment, Departure, start_replica};
}
