//! The reports that nodes send the scheduler, and its answers. None of them is in the control log.

use std::collections::BTreeMap;

use nbos_policy::Vrams;
use nbos_protocol::{DeviceState, GpuInfo, KernelId, NodeName, Refusal};
use serde::{Deserialize, Serialize};

use crate::moves::Phase;

/// The free resources of a host at the moment, as it tells the control nodes every second or two.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostLoad {
    /// GPUs of the host that work.
    pub gpus: u32,
    /// GPUs that can be lent now.
    pub free: u32,
    /// GPUs that cells hold.
    pub leased: u32,
    /// Cells in line for GPUs here.
    pub waiting: u32,
    /// GPUs they want, all together.
    pub waiting_gpus: u32,
    /// The memory of each GPU that works, and of each that can be lent now.
    pub vrams: Vrams,
    pub free_vrams: Vrams,
    /// Bytes of main memory of the machine, and those that can still be used.
    pub memory: u64,
    pub memory_available: u64,
    /// Kernels whose cells hold GPUs here, and how many.
    pub cells: Vec<(KernelId, u32)>,
}

/// A GPU, for cells that choose among unlike ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuModel {
    pub name: String,
    /// Bytes.
    pub memory: u64,
    pub is_free: bool,
}

impl GpuModel {
    pub fn new(name: String, memory: u64, is_free: bool) -> Self {
        Self { name, memory, is_free }
    }
}

impl From<&GpuInfo> for GpuModel {
    fn from(gpu: &GpuInfo) -> Self {
        Self::new(gpu.name.clone(), gpu.memory_total, gpu.state == DeviceState::Free)
    }
}

/// A replica on a draining host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemainingReplica {
    /// A replica of its kernel, this one or another, is on its way.
    Moving(Phase),
    /// This replica is to move next.
    Waits,
    /// No other host can take it now.
    Stays(Refusal),
}

/// How the cluster scales, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalingInfo {
    pub provider: Provider,
    pub policy: Policy,
    pub min: u32,
    pub max: u32,
    /// The limit of subscription now, in thousandths.
    pub limit_millis: u64,
    /// The last report of each host.
    pub loads: BTreeMap<NodeName, HostLoad>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Policy {
    /// Keeps replicas where their next cells are likely to find free GPUs, and removes hosts that are unlikely to be
    /// needed.
    Own,
    /// Uses the formulas of the original NotebookOS.
    Documented,
}

impl Policy {
    /// As the admin API calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Documented => "documented",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Provider {
    /// No hosts are added.
    None,
    /// `nbos up` starts nodes on its machine.
    Process,
    /// The leading control node runs the commands `start` and `stop`.
    Command,
}

impl Provider {
    /// As the admin API calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Process => "process",
            Self::Command => "command",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalRequest {
    /// The policy starts anew, and everything that it hears and orders is kept.
    Begin,
    /// The steps after this many; the scheduler then drops the earlier ones.
    After(u64),
}
