//! Every node of `cluster.toml` on this machine, one child process each: started, restarted, stopped.

mod child;
pub(crate) mod cluster;
mod error;
mod log_file;
mod ports;
mod ready;
mod scaled;
mod turn;

pub use self::cluster::Cluster;
pub use self::error::Error;
pub use self::turn::Turn;
pub use crate::released::{Plan, last_run_ended};
