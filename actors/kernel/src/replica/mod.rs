//! The replica actor: performs what [`crate::core::Core`] decides. `state` connects the core with the other modules, which are its parts.

mod actor;
mod clients;
mod context;
mod cuda;
mod files;
mod handle;
mod heap;
mod holders;
mod leases;
mod limits;
mod log;
mod message;
mod peers;
mod process;
mod sleep;
mod span;
mod spare;
mod spill;
mod state;
mod storage;
mod supply;
mod turns;
mod usage;
mod waste;

use nbos_accounts::Meter;
use nbos_consensus::Groups;
use nbos_files::Files;
use nbos_gpu::Gpus;
use nbos_mesh::{Mesh, NodeName};
use nbos_objects::Objects;
use nbos_protocol::internal::Specification;
use nbos_protocol::{KernelId, Member, Membership};
use nbos_python::{Guard, Options, Pythons, WarmPool};

use crate::state::ReplicaNumber;

pub use actor::start_replica;
pub use handle::{Departure, ReplicaHandle};
pub use holders::{Holder, Holders};
pub use limits::KernelLimits;
pub use sleep::{Sleepers, Summary};

/// What every replica of a host shares.
#[derive(Clone)]
pub struct HostServices {
    pub mesh: Mesh,
    pub groups: Groups,
    pub objects: Objects,
    /// Where hosts have disks of their own.
    pub files: Option<Files>,
    pub gpus: Gpus,
    pub meter: Meter,
    pub kernel_limits: KernelLimits,
    pub sleepers: Sleepers,
    /// A directory of the node, for outputs that the log has no room for and for the notes of running cells.
    pub spill: std::path::PathBuf,
    /// Names the kernels that hold them.
    pub holders: Holders,
    /// Nodes that can have a replica moved to another host.
    pub control: Vec<NodeName>,
    pub guard: Guard,
    /// Where Python processes come from.
    pub pythons: Pythons,
    /// Those started ahead.
    pub warm: WarmPool,
    /// The `[kernel]` table.
    pub options: Options,
}

/// One replica, as the control state assigns it to a host.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub kernel: KernelId,
    pub replica: ReplicaNumber,
    pub spec: Specification,
    pub membership: Membership,
    /// Members of the group at its birth; a replica among them may form it.
    pub founders: Vec<Member>,
    /// Whether the kernel is known to have been created after this process began.
    pub is_new: bool,
}
