//! How a cell finds GPUs on the hosts of its kernel, and beyond them.

use serde::{Deserialize, Serialize};

use crate::{Epoch, JupyterMessage, KernelId, NodeName, Origin};

/// Mesh path at which control nodes hear of cells without room.
pub const RELOCATE_PATH: &str = "relocate";

/// Names the search for a cell's GPUs. Later ones are greater, those of later executors too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ElectionId {
    /// The executor's.
    pub epoch: Epoch,
    pub round: u64,
}

/// GPUs wanted for a cell. Their [`GpuKind`](crate::GpuKind) follows the request in the same message, because this struct is released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuReservation {
    pub election: ElectionId,
    pub msg_id: String,
    pub gpus: u32,
    /// How long to stand in the host's line for them.
    pub within_us: u64,
}

/// Cast by an executor to every control node: a cell stands in the lines of all of its kernel's hosts and none has room. The leader that
/// schedules may move a replica to a host that has; the cell's election asks that host as soon as the replica there is a member.
///
/// As a call it moves nothing. It asks whether any host has such GPUs, and the answer is a `Result<(), Refusal>`.
///
/// The message is the pair of this and an `Option<String>`: the model of the GPUs, if the cell names one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relocate {
    pub kernel: KernelId,
    pub gpus: u32,
    /// Bytes of memory that each of them must have.
    pub vram: u64,
    /// How long the cell has stood in line.
    pub waited_us: u64,
}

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
