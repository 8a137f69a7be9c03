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
mod released;
mod relocator;
mod scaling;
mod spread;
mod supply;

pub use actor::Arguments;
pub use idle::Idle;
pub use load::Loads;
pub use options::{Hosts, Options};
pub use planner::{Planner, PolicyFactory};
pub use released::*;
pub use scaling::{HostProvider, Provided, ProviderFuture, is_command};

/// Items for the other crates of nbos, which are not offered.
#[doc(hidden)]
pub mod internal {
    pub use crate::scaling::Obstacle;
}
