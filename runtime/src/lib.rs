//! The program that ties the rooms together: configuration, the nodes of a cluster, the `nbos` commands, and a Jupyter client.
//!
//! Others embed it through [`config`], [`node`] and [`client`]; see `docs/embedding/index.md`.

pub mod command;
pub mod config;
pub mod connection;
mod control_groups;
mod environments;
mod explain;
pub mod load;
pub mod node;
pub mod notebook;
mod peers;
pub mod program;
pub mod python;
mod relay;
pub mod secrets;
mod show;
pub mod sim;
mod socket_dir;
pub mod state_dir;
pub mod stop;
pub mod up;

pub use nbos_chart as chart;
pub use nbos_client as client;
