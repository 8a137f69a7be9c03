//! The events that a policy hears, and the actions that it orders.

use arrayvec::ArrayVec;
use serde::{Deserialize, Serialize};

use crate::experience::Experience;
use crate::refusal::NotPlaced;
use crate::vrams::Vrams;

/// Microseconds.
pub type Micros = u64;

/// Most replicas of a kernel, the moving one included. Five replicas survive the loss of any two hosts.
pub const MAX_REPLICAS: usize = 6;

/// A host, as a small number that the shell gives out. The policy keeps its tables by these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HostId(pub u32);

/// A kernel, as a small number that the shell gives out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KernelNo(pub u32);

/// Distinct hosts of a kernel's replicas.
pub type Hosts = ArrayVec<HostId, MAX_REPLICAS>;

/// What a host must have for a kernel's replica and its cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Need {
    pub gpus: u32,
    /// Bytes of memory that each of these GPUs must have.
    pub vram: u64,
    /// Bytes of main memory that a replica is expected to need.
    pub memory: u64,
}

impl Need {
    /// The need of a replica that only stands by: its cells run on another host.
    pub(crate) fn of_standby(self) -> Self {
        Self {
            gpus: 0,
            vram: 0,
            ..self
        }
    }
}

/// The capacity of a host. Bytes that are not known yet are 0 and limit nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// GPUs that work.
    pub gpus: u32,
    /// Bytes of memory of the smallest of these GPUs.
    pub vram: u64,
    /// Bytes of main memory.
    pub memory: u64,
    /// The memory of each of these GPUs. Empty where all have the same, and in journals of older versions.
    #[serde(default)]
    pub vrams: Vrams,
}

impl Capacity {
    /// How many of the GPUs have at least so many bytes of memory.
    pub(crate) fn gpus_of(&self, vram: u64) -> u32 {
        match self.vrams.is_empty() {
            false => self.vrams.of(vram),
            true if self.vram == 0 || self.vram >= vram => self.gpus,
            true => 0,
        }
    }

    /// Whether the GPUs, in use or not, are enough for a cell.
    pub(crate) fn has_gpus_for(&self, need: &Need) -> bool {
        need.gpus == 0 || self.gpus_of(need.vram) >= need.gpus
    }
}

/// Why a host exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The host is in the configuration and is never removed. All control nodes are.
    Configured,
    /// A policy ordered the host.
    Ordered,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The host is ordered and has not come yet.
    HostComing {
        host: HostId,
    },
    /// The host takes replicas. Sent again when its capacity changes.
    HostUp {
        host: HostId,
        capacity: Capacity,
        origin: Origin,
    },
    /// The host takes no replicas any more, and its replicas have to move.
    HostDraining {
        host: HostId,
    },
    /// The host does not answer now, or is about to come up for the first time. A host that restarts is back before a new kernel needs its
    /// last replica.
    HostAway {
        host: HostId,
    },
    /// The host does not answer and is not expected back soon. Its replicas have to be replaced.
    HostLost {
        host: HostId,
    },
    /// The host does not belong to the cluster any more.
    HostGone {
        host: HostId,
    },
    /// A kernel is to be created. The policy answers with [`Action::Place`] or [`Action::Refuse`] in the same step.
    KernelWanted {
        kernel: KernelNo,
        need: Need,
    },
    /// The hosts of a kernel's replicas. Sent again after every change. `moving`: one replica is moving.
    KernelAt {
        kernel: KernelNo,
        need: Need,
        hosts: Hosts,
        moving: bool,
    },
    KernelClosed {
        kernel: KernelNo,
    },
    /// A cell holds GPUs.
    CellStarted {
        kernel: KernelNo,
        host: HostId,
        gpus: u32,
    },
    CellEnded {
        kernel: KernelNo,
    },
    /// A cell waits, because none of its kernel's hosts has room. Sent again while it waits.
    CellWaits {
        kernel: KernelNo,
        gpus: u32,
    },
    /// A move that this policy ordered did not begin, for a reason that the policy does not know.
    MoveFailed {
        kernel: KernelNo,
    },
    /// A cell that waited was given up before it started.
    CellGaveUp {
        kernel: KernelNo,
    },
    /// What another policy had learned before this one began. It names only kernels that still exist.
    Recall {
        experience: Box<Experience>,
    },
    /// Time has passed: about a second, or more where nothing happens.
    Tick,
}

/// Why a replica moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Why {
    /// A cell waits, and the target has room for the cell.
    Room,
    /// The replica's host is lost.
    Repair,
    /// The kernel is likely to run a cell soon, and the cell would have to wait.
    Foresight,
    /// The replica's host has to be emptied.
    Drain,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Puts a new kernel's replicas on these hosts. The first one runs the kernel's cells.
    Place {
        kernel: KernelNo,
        hosts: Hosts,
    },
    Refuse {
        kernel: KernelNo,
        refusal: NotPlaced,
    },
    Move {
        kernel: KernelNo,
        from: HostId,
        to: HostId,
        why: Why,
    },
    /// The shell hands a kernel at rest to its replica on another host, which runs the next cell.
    Seat {
        kernel: KernelNo,
        host: HostId,
    },
    AddHosts {
        count: u32,
    },
    /// Keeps a host that was being emptied, because it is needed after all.
    KeepHost {
        host: HostId,
    },
    /// Has a host's replicas moved elsewhere.
    DrainHost {
        host: HostId,
    },
    /// Removes a host that is empty or never came.
    RemoveHost {
        host: HostId,
    },
}

/// The limits of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    /// Fewest hosts, configured ones included.
    pub min: u32,
    /// Most hosts. Both numbers are 0 in a live cluster that cannot order hosts.
    pub max: u32,
    /// Replicas of a kernel. Each needs a host of its own, so fewer hosts than this could not place a kernel.
    pub replicas: u32,
    /// GPUs of a host that the policy orders.
    pub gpus: u32,
    /// An ordered host that has not come within this time is given up.
    pub start_within: Micros,
}

impl Bounds {
    /// The number of hosts below which none is removed.
    pub(crate) fn floor(&self) -> u32 {
        self.min.max(self.replicas)
    }
}
