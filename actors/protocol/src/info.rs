//! What a replica says of its kernel.

use serde::{Deserialize, Serialize};

use crate::{Awaited, CellSeq, Epoch, KernelId, NodeName, Pinned};

/// One replica's view of its kernel.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplicaInfo {
    pub kernel: KernelId,
    pub host: NodeName,
    pub replica: u64,
    pub role: Role,
    /// Process id of the Python child, if one runs.
    pub pid: Option<u32>,
    /// Last cell whose effect the Python child holds.
    pub applied: CellSeq,
    /// Last cell finished in the log.
    pub cells: CellSeq,
    pub epoch: Epoch,
    pub executor: Option<NodeName>,
    pub state: ExecutionState,
    /// Unix time, microseconds.
    pub last_activity_us: u64,
    /// Since when no cell, request or background work has used the session, in Unix microseconds; none while one does.
    pub idle_since_us: Option<u64>,
    /// The replica has given up its Python process until the session is used again.
    pub asleep: bool,
    /// Open client connections over all subscribed gateways.
    pub connections: u32,
    pub execution_count: u64,
    pub pinned: Vec<Pinned>,
    /// What is at work beside the cells.
    pub work: Option<Work>,
    /// GPUs of the cell that runs now.
    pub gpus: u32,
    /// What the next cell waits for.
    pub awaited: Option<Awaited>,
    /// A change on its way to a majority of the hosts.
    pub replicating: Option<Replicating>,
    /// It was told to leave, is not the executor, and nothing that it has begun can make it that.
    pub retired: bool,
    /// Last entry of the log that it has applied.
    pub log: u64,
    /// Objects of the session that are yet to come to its host.
    pub lacks: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    Executor,
    Standby,
    Joining,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Self::Executor => "executor",
            Self::Standby => "standby",
            Self::Joining => "joining",
        }
    }
}

/// Jupyter's `execution_state`; front ends reject any other value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecutionState {
    Starting,
    Idle,
    Busy,
    Restarting,
    Dead,
}

impl ExecutionState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Idle => "idle",
            Self::Busy => "busy",
            Self::Restarting => "restarting",
            Self::Dead => "dead",
        }
    }
}

/// What a session has at work beside its cells, in one Python process. The process itself writes this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    pub host: String,
    pub pid: u32,
    /// When it was last seen at work, in Unix seconds.
    pub seen: u64,
    pub items: Vec<WorkItem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkItem {
    /// `thread`, `task` or `process`.
    pub kind: String,
    /// Of a process its id.
    pub name: String,
    /// Its function or command.
    pub what: String,
}

/// How far the large objects of a change have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicating {
    /// Bytes on a majority of the replicas' hosts.
    pub done: u64,
    /// Bytes known so far; grows while the change is still being captured.
    pub total: u64,
}
