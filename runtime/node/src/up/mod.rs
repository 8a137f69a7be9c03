//! Every node of `cluster.toml` on this machine, one child process each: started, restarted, stopped.

mod child;
mod cluster;
mod error;
mod log_file;
mod ports;
mod ready;
mod scaled;
mod turn;

pub use self::cluster::last_run_ended;
pub use self::cluster::{Cluster, Plan};
pub use self::error::Error;
pub use self::turn::Turn;
