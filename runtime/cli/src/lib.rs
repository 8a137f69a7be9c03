//! The `nbos` commands, with the notebook runner, the load generator and the simulator's front.

mod charts;
pub mod command;
mod doctor;
mod explain;
pub mod load;
pub mod notebook;
mod relay;
mod released;
mod show;
pub mod sim;
mod top;

use nbos_chart as chart;
use nbos_client as client;
use nbos_node::{config, connection, node, program, python, secrets, state_dir, stop, up};
