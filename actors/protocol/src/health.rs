//! How nodes and the whole cluster are doing. These travel as JSON, so that they can gain fields with defaults.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::histogram::Counts;
use crate::{GpuInfo, NodeName, admin};

/// The mesh path at which every node answers a [`MonitorRequest`].
pub const MONITOR_PATH: &str = "monitor";

/// Each answer is a text of JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MonitorRequest {
    /// The node's [`Vitals`].
    Vitals,
    /// The newest [`LogLine`]s that came after a time and contain a text.
    Log {
        containing: String,
        after_us: u64,
        most: usize,
    },
    /// The [`ProcessUsage`] of a kernel's process.
    Usage { pid: u32 },
}

/// The memory and the processor time that a process and its descendants take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessUsage {
    /// Bytes of resident memory.
    pub rss: u64,
    /// 100 is one processor.
    pub cpu_percent: f64,
}

/// The facts that only a node itself knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    pub version: String,
    /// Whether it leads the control group.
    pub leads: bool,
    pub memory: Room,
    /// By their use: `state` and `notebooks`. A disk that does not answer is missing.
    pub disks: BTreeMap<String, Room>,
    /// By their use: `gateway`, `mesh` and `mesh-ca`.
    pub certificates: BTreeMap<String, Validity>,
    /// The restarts of all actors that its tree has now.
    pub restarts: u64,
    pub histograms: BTreeMap<String, Counts>,
}

/// Bytes of a disk or of memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    pub total: u64,
    pub available: u64,
}

/// The life of a certificate, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    pub from: u64,
    pub until: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogLine {
    /// Unix microseconds by its node's clock. No two lines of a node have the same.
    pub at_us: u64,
    pub node: NodeName,
    pub text: String,
}

/// `GET /api/cluster/status`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The worst comes first.
    pub problems: Vec<Problem>,
    pub leader: Option<NodeName>,
    pub voters: usize,
    pub voters_up: usize,
    /// The number of hosts in each state of `nbos hosts`.
    pub hosts: BTreeMap<String, usize>,
    /// The number of GPUs that are `free`, `leased`, `clearing`, `quarantined` and `failed`.
    pub gpus: BTreeMap<String, usize>,
    /// The number of kernels that are `busy`, `waiting`, `idle`, `asleep`, `starting`, `restarting` and `dead`.
    pub kernels: BTreeMap<String, usize>,
    /// The number of nodes that run each version.
    pub versions: BTreeMap<String, usize>,
}

/// A condition that an admin should mend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// A stable name, such as `no_majority`. The alerts match it.
    pub kind: String,
    /// Whether the cluster cannot start kernels because of it.
    pub critical: bool,
    /// The node that it is about; empty for the whole cluster.
    pub node: String,
    pub cause: String,
    pub advice: String,
}

/// `GET /api/cluster/overview`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Overview {
    /// The gateway's clock, in Unix milliseconds.
    pub now_ms: u64,
    /// The gateway has nothing newer before this time has passed.
    pub fresh_for_ms: u64,
    pub summary: Summary,
    pub hosts: Vec<admin::Host<GpuInfo>>,
    pub kernels: Vec<KernelRow>,
}

/// A kernel in a list that is read again and again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KernelRow {
    pub id: String,
    pub owner: String,
    /// The path of its notebook.
    pub notebook: String,
    /// One of the states of [`Summary::kernels`].
    pub state: String,
    pub executor: Option<String>,
    /// The hosts of its replicas.
    pub hosts: Vec<String>,
    /// The hosts among them whose replicas do not answer or are not ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// The number of replicas that it should have besides those that work.
    pub lacking: usize,
    /// The GPUs that its running cell holds.
    pub gpus: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited: Option<admin::Awaited>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving: Option<admin::Move>,
}
