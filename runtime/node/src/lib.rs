//! A node and all that it needs to start: configuration, state directory, secrets and Python. [`up`] runs a cluster of child processes.

pub mod config;
pub mod connection;
mod control_groups;
mod environments;
pub mod log;
pub mod membership;
pub mod node;
mod operation;
mod platform;
pub mod plugin;
pub mod program;
pub mod python;
mod released;
pub mod secrets;
mod socket_dir;
pub mod state_dir;
pub mod stop;
pub mod up;

use nbos_client as client;

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::config::schema::Config;
    pub use crate::node::life::run_node;
    pub use crate::operation::reported_version;
    pub use crate::up::cluster::{ClusterPlan, wait_for_last_run};
}
