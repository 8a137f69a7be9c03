//! What the admin API (`/api/cluster/…`) answers: the gateway writes it, clients read it.
//!
//! Fields that came later have defaults, so that a client reads the answers of older gateways.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::gpu::{Health, Vacated};

/// A supervised actor or process, with those below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeNode {
    pub path: String,
    pub kind: String,
    pub node: String,
    /// `starting`, `running`, `restarting`, `stopped` or `failed`; `unreachable` for a node that does not answer.
    pub status: String,
    #[serde(default)]
    pub restarts: u64,
    /// Unix time in milliseconds.
    #[serde(default)]
    pub started_at: Option<u64>,
    #[serde(default)]
    pub last_error: Option<String>,
    #[serde(default)]
    pub children: Vec<TreeNode>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Host<G = Gpu> {
    pub name: String,
    #[serde(default)]
    pub incarnation: Value,
    /// `up`, `draining`, `suspected` or `down`.
    pub status: String,
    #[serde(default = "Vec::new")]
    pub gpus: Vec<G>,
    /// The host's replicas: their number or their list.
    #[serde(default)]
    pub replicas: Value,
    /// Kernels started ahead that wait for a session.
    #[serde(default)]
    pub warm: Option<u32>,
    /// GPUs that its replicas may ask for, in relation to those it has.
    #[serde(default)]
    pub subscription_ratio: Option<f64>,
    /// The ratio at which no host takes more replicas now.
    #[serde(default)]
    pub subscription_limit: Option<f64>,
    /// Cells in line for its GPUs.
    #[serde(default)]
    pub waiting: Option<u32>,
    #[serde(default)]
    pub memory: Option<Memory>,
    /// Whether scaling added it.
    #[serde(default)]
    pub added: bool,
}

/// Bytes of main memory of a host's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    pub total: u64,
    pub available: u64,
}

/// The hosts that scaling ordered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scaling {
    /// Of the control state; an answer with a lower one is older.
    pub version: u64,
    /// `none`, `process` or `command`.
    pub provider: String,
    pub min: u32,
    pub max: u32,
    pub subscription_limit: f64,
    pub hosts: Vec<ScaledHost>,
    /// `own` or `documented`.
    #[serde(default)]
    pub policy: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScaledHost {
    pub name: String,
    /// Where other nodes reach it.
    pub mesh: String,
    /// `ordered`, `started` or `retiring`.
    pub phase: String,
    /// Whether it has joined.
    pub registered: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gpu {
    pub index: u32,
    #[serde(default)]
    pub uuid: String,
    #[serde(default)]
    pub name: String,
    /// `free`, `leased`, `clearing`, `quarantined` or `failed`.
    #[serde(default)]
    pub state: String,
    /// `None` when it is not lent.
    #[serde(default)]
    pub lease: Option<Lease>,
    /// Why it does not work, if it does not.
    #[serde(default)]
    pub health: Option<Health>,
    #[serde(default)]
    pub memory_total: u64,
    #[serde(default)]
    pub memory_used: u64,
    /// The kernel whose memory may still be there, until another one needs the GPU.
    #[serde(default)]
    pub kept_by: Option<String>,
    #[serde(default)]
    pub vacated: Vacated,
    /// Processes that use it without a lease, by pid.
    #[serde(default)]
    pub strangers: Vec<u32>,
}

/// Who holds a GPU.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The kernel's id.
    pub holder: String,
    pub epoch: u64,
    /// Unix time in milliseconds.
    pub since: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Kernel {
    pub id: String,
    pub state: String,
    /// Host of the replica that ran the last cell; `None` before the first one.
    #[serde(default)]
    pub executor: Option<String>,
    #[serde(default)]
    pub epoch: u64,
    /// Cells that have ended.
    #[serde(default)]
    pub cells: u64,
    #[serde(default)]
    pub replicas: Vec<Replica>,
    #[serde(default)]
    pub pinned: Vec<PinnedVariable>,
    /// Threads, tasks and child processes that are at work beside the cells.
    #[serde(default)]
    pub work: Vec<BackgroundWork>,
    /// How far the state of the cell that ends now has come; `None` when nothing large is on its way.
    #[serde(default)]
    pub replicating: Option<Replicating>,
    /// Replicas on their way to another host.
    #[serde(default)]
    pub moves: Vec<Move>,
    #[serde(default)]
    pub resources: Resources,
    #[serde(default)]
    pub notebook: Option<Notebook>,
    #[serde(default)]
    pub execution_count: u64,
    #[serde(default)]
    pub owner: String,
    /// No replica has a Python process; the next cell starts them.
    #[serde(default)]
    pub asleep: bool,
}

/// The notebook that a kernel runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notebook {
    /// As its front end knows it, or where the file is on jupyter_server's machine.
    pub path: String,
    pub name: String,
}

/// GPUs of a kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// What each of its cells gets that does not say otherwise.
    pub gpus: u32,
    /// What the cell that runs now holds.
    #[serde(default)]
    pub leased: u32,
    /// What the next cell waits for.
    #[serde(default)]
    pub awaited: Option<Awaited>,
}

/// A cell in line for GPUs. The last three are `None` while no host has said where it stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    pub gpus: u32,
    /// Where it is nearest to the front.
    pub host: Option<String>,
    /// Its place there, from 1.
    pub position: Option<u32>,
    pub reason: Option<String>,
    /// When the cell came, in ISO 8601.
    #[serde(default)]
    pub since: String,
    /// Cells in that host's line.
    #[serde(default)]
    pub waiting: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub from: String,
    pub to: String,
    /// `joining`, `leaving` or `undoing`.
    pub phase: String,
    /// `asked`, `drain`, `repair`, `room` or `foresight`.
    pub why: String,
    /// The new replica's id.
    #[serde(default)]
    pub replica_id: u64,
    /// In ISO 8601.
    #[serde(default)]
    pub began: String,
}

/// A kernelspec with a Python of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Environment {
    pub name: String,
    pub display_name: String,
    /// `configuration`, or `added` while the cluster ran.
    pub origin: String,
    /// What it is made from; `None` for one of the configuration.
    #[serde(default)]
    pub spec: Option<crate::EnvironmentSpec>,
    /// Ids of the kernels that use it.
    #[serde(default)]
    pub kernels: Vec<String>,
    /// How far the hosts are with it that answer.
    #[serde(default)]
    pub hosts: Vec<EnvironmentHost>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnvironmentHost {
    pub host: String,
    /// `waiting`, `making`, `ready` or `failed`.
    pub state: String,
    /// What is done at the moment, or why it failed.
    #[serde(default)]
    pub detail: Option<String>,
}

/// How far a host has been emptied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drained {
    pub name: String,
    /// `draining`, or `up` after it was undone.
    pub status: String,
    pub left: Vec<Left>,
}

/// A kernel with a replica on a host that is being drained.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Left {
    pub kernel: String,
    /// `waits`, `stays`, or the phase of its move.
    pub state: String,
    /// Why it stays.
    #[serde(default)]
    pub why: Option<String>,
    /// The error code of that.
    #[serde(default)]
    pub code: Option<String>,
}

impl Left {
    pub fn stays(&self) -> bool {
        self.state == "stays"
    }
}

/// Bytes on their way to a majority of the kernel's hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicating {
    pub done: u64,
    pub total: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replica {
    pub host: String,
    #[serde(default)]
    pub replica_id: Value,
    /// `executor`, `standby` or `joining`.
    pub role: String,
    /// Its Python process; `None` when it is unloaded.
    #[serde(default)]
    pub pid: Option<u32>,
    /// Log entries it has applied.
    #[serde(default)]
    pub applied: Option<u64>,
    /// Objects of the session that are yet to come to its host.
    #[serde(default)]
    pub lacks: Option<u64>,
}

/// A variable that lives on one replica only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedVariable {
    pub name: String,
    #[serde(default, rename = "type")]
    pub type_name: String,
    #[serde(default)]
    pub why: String,
    /// None when it has ended with its process.
    #[serde(default)]
    pub home: Option<String>,
    /// Execution count of the cell to run again when its home is gone.
    #[serde(default)]
    pub cell: Option<u64>,
}

/// What goes on in a session's Python process while no cell runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackgroundWork {
    /// `thread`, `task` or `process`.
    pub kind: String,
    pub name: String,
    /// Its function or command.
    pub what: String,
    pub host: String,
    /// When it was last seen at work, in ISO 8601.
    pub seen: String,
}

impl<G> Host<G> {
    pub fn is_up(&self) -> bool {
        matches!(self.status.as_str(), "up" | "draining" | "paused")
    }
}

/// The nodes of a cluster, without the hosts that scaling added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Members {
    /// The cluster's id.
    pub cluster: String,
    /// Whether a join has made the links encrypted. `[mesh.tls]` encrypts them too.
    pub encrypted: bool,
    pub members: Vec<ClusterMember>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterMember {
    pub name: String,
    /// The address at which other nodes reach it.
    pub mesh: String,
    pub roles: Vec<String>,
    /// Whether it is a control node that votes.
    pub votes: bool,
    /// Whether the gateway that answers can reach it.
    pub up: bool,
    /// Whether it is being removed.
    pub leaving: bool,
}

/// How far the removal of a node has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Removal {
    pub name: String,
    pub removed: bool,
    /// The kernels that still have a replica on it.
    pub left: Vec<Left>,
}

/// A token with which machines join the cluster. It is shown once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JoinToken {
    pub token: String,
    /// The time at which it expires, in ISO 8601.
    pub expires: String,
    /// The mesh address of a node that takes it.
    pub address: String,
}
