//! A host, and the replica that it runs.

use std::collections::BTreeMap;

use nbos_gpu::LeaseId;
use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_objects::decisions::Age;
use nbos_protocol::internal::Specification;
use nbos_protocol::{CellSeq, KernelId, Membership};

use super::HOSTS;
use super::disks::{Disk, Transfers};
use super::requests::KERNEL_GPUS;
use crate::core::tests::gpus::Gpus;
use crate::core::tests::python::Python;
use crate::core::{Core, Liveness, Settings};
use crate::state::Executor;

pub(super) struct Node {
    pub(super) core: Core,
    /// The replica's number. None on a host without a replica, whose core hears nothing.
    pub(super) replica: Option<u64>,
    /// The start of the host's process, and that of the replica.
    pub(super) incarnation: u64,
    pub(super) life: u64,
    pub(super) applied: usize,
    pub(super) up: bool,
    /// The peers know that the node's process has ended. Else its whole machine is gone, and they hear nothing.
    pub(super) has_said_farewell: bool,
    /// The guard stops its process at this time.
    pub(super) runs_until: Option<u64>,
    /// The node was asked to stop, and ends as soon as the replica allows it.
    pub(super) is_stopping: bool,
    pub(super) child: Option<Python>,
    pub(super) spare: Option<Python>,
    /// The members and their hosts' states, as the core was told.
    pub(super) membership: Membership,
    pub(super) peers: BTreeMap<NodeName, Liveness>,
    /// Chunks on its disk.
    pub(super) chunks: BTreeMap<BlobId, Age>,
    pub(super) disk: Disk,
    pub(super) transfers: Transfers,
    /// The note on its disk, while the session sleeps.
    pub(super) slept: Option<(u64, CellSeq)>,
    pub(super) gpus: Gpus,
    /// The cell whose lease waits for a suspended process.
    pub(super) held_back: Option<(String, LeaseId)>,
}

/// What a replica is started with.
pub(super) struct Start {
    pub(super) kernel: KernelId,
    pub(super) replica: Option<u64>,
    pub(super) membership: Membership,
    pub(super) incarnation: u64,
    pub(super) life: u64,
    pub(super) settings: Settings,
}

impl Node {
    pub(super) fn new(index: usize, start: Start) -> Self {
        let Start {
            kernel,
            replica,
            membership,
            incarnation,
            life,
            mut settings,
        } = start;
        settings.history = super::history::bounds_on(index, settings.history);
        let me = Executor {
            replica: replica.unwrap_or_default(),
            incarnation,
            life,
        };
        let spec = Specification {
            gpus: KERNEL_GPUS,
            ..Specification::default()
        };
        Self {
            core: Core::new(
                kernel,
                me,
                NodeName::from(HOSTS[index]),
                spec,
                membership.clone(),
                settings,
            ),
            replica,
            incarnation,
            life,
            applied: 0,
            up: true,
            has_said_farewell: false,
            runs_until: None,
            is_stopping: false,
            child: None,
            spare: None,
            membership,
            peers: BTreeMap::new(),
            chunks: BTreeMap::new(),
            disk: Disk::Fine,
            transfers: Transfers::default(),
            slept: None,
            gpus: Gpus::default(),
            held_back: None,
        }
    }

    /// Its replica runs.
    pub(super) fn runs(&self) -> bool {
        self.up && self.replica.is_some()
    }

    /// The guard has stopped its process.
    pub(super) fn is_paused(&self, now: u64) -> bool {
        self.runs_until.is_some_and(|until| until <= now)
    }

    /// The process is in the middle of a cell's code.
    pub(super) fn runs_code(&self) -> bool {
        self.child.as_ref().is_some_and(|python| python.running().is_some())
    }
}
