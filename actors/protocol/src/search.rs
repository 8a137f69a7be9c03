//! How a cell finds GPUs on the hosts of its kernel, and beyond them.

use serde::{Deserialize, Serialize};

use crate::{JupyterMessage, NodeName, Origin};

/// Mesh path at which control nodes hear of cells without room.
pub const RELOCATE_PATH: &str = "relocate";

/// Where a request for GPUs stands in its host's line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// From 1.
    pub position: u32,
    /// Requests in the line.
    pub waiting: u32,
    /// What they wait for, for people.
    pub reason: String,
}

/// GPUs that a kernel's next cell waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    pub gpus: u32,
    /// Unix time, microseconds.
    pub since_us: u64,
    /// The host in whose line it is nearest to the front, once that is known.
    pub nearest: Option<(NodeName, Place)>,
}

/// A cell that goes to where its GPUs are.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LentCell {
    /// The client's request.
    pub message: JupyterMessage,
    /// Everyone who waits for its reply.
    pub origins: Vec<Origin>,
    pub gpus: u32,
}
