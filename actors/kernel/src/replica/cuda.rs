//! CUDA in the replica's process. It starts with the GPUs of one cell and sees no others as long as the process lives; and the process may
//! leave copies of the session's memory there between its cells, until another session needs the GPUs.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use nbos_gpu::{Device, LeaseId, Release, has_children};
use nbos_python::{ChildHandle, ChildId, Order};
use nbos_supervision::{ScopedTask, SpawnTask};

use super::actor::State;
use super::message::Message;

/// A process that was asked to leave a GPU has this long until it is asked again. Copies are gone in milliseconds.
const LEAVES_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Cuda {
    process: ChildId,
    /// The GPUs that it sees, by uuid in their order.
    pub(super) shown: Vec<String>,
    /// The same, by their index on this host.
    pub(super) devices: BTreeSet<u32>,
    pub(super) place: Place,
    _watch: ScopedTask,
}

/// Where the process is, with all that it has on its GPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    There,
    /// The driver is moving it, or is about to.
    Between,
    Suspended,
}

/// Processes that cells have started may be on any GPU that a cell had, also where the kernel's own process has never called CUDA.
pub(super) struct ChildProcessGpus {
    pub(super) devices: BTreeSet<u32>,
    _watch: ScopedTask,
}

impl State {
    /// A cell is about to run with this lease.
    pub(super) fn watch_child_processes(&mut self, lease: Option<LeaseId>) {
        let Some(lent) = lease.and_then(|lease| self.lent(lease)) else {
            return;
        };
        let lent = self.services.gpus.of_uuids(&lent);
        let known = self
            .child_gpus
            .as_ref()
            .map(|it| it.devices.clone())
            .unwrap_or_default();
        if !lent.is_subset(&known) {
            self.watch_child_processes_on(&lent | &known);
        }
    }

    /// The GPUs on which the process itself is have a watch of their own.
    fn watch_child_processes_on(&mut self, devices: BTreeSet<u32>) {
        let Some((process, pid)) = self.child.as_ref().and_then(|child| Some((child.id, child.pid()?))) else {
            return;
        };
        let others = self
            .cuda()
            .map_or_else(|| devices.clone(), |cuda| &devices - &cuda.devices);
        let (gpus, holder, myself) = (
            self.services.gpus.clone(),
            self.identity.kernel.to_string(),
            self.myself.clone(),
        );
        let watch = self.myself.spawn_task(async move {
            loop {
                gpus.wanted(&holder, &others).await;
                // Every device is cleared for a moment after a lease.
                tokio::time::sleep(LEAVES_WITHIN).await;
                let is_wanted = |device: &u32| {
                    gpus.wanted(&holder, &BTreeSet::from([*device]))
                        .now_or_never()
                        .is_some()
                };
                let wanted = others.iter().copied().filter(is_wanted).collect();
                if gpus.child_on(pid, &wanted).await.is_some() {
                    let _ = myself.cast(Message::GpusWanted(process));
                }
            }
        });
        self.child_gpus = Some(ChildProcessGpus {
            devices,
            _watch: ScopedTask::new(watch),
        });
    }

    /// CUDA has started in the process, with these GPUs or none.
    pub(super) fn cuda_started(&mut self, shown: Vec<String>) {
        let Some(process) = self.child.as_ref().map(|child| child.id) else {
            return;
        };
        let gpus = self.services.gpus.clone();
        let devices = gpus.of_uuids(&shown);
        let (holder, of, myself) = (self.identity.kernel.to_string(), devices.clone(), self.myself.clone());
        let watch = self.myself.spawn_task(async move {
            loop {
                gpus.wanted(&holder, &of).await;
                let _ = myself.cast(Message::GpusWanted(process));
                tokio::time::sleep(LEAVES_WITHIN).await;
            }
        });
        self.cuda = Some(Cuda {
            process,
            shown,
            devices,
            place: Place::There,
            _watch: ScopedTask::new(watch),
        });
        if let Some(child_gpus) = self.child_gpus.take() {
            self.watch_child_processes_on(child_gpus.devices);
        }
    }

    /// Has the process let go of all copies on GPUs.
    pub(super) fn vacate(&mut self) {
        if let Some(cuda) = self.cuda() {
            let indices = cuda.devices.iter().copied().collect();
            self.order(Order::Vacate { indices });
        }
    }

    /// The GPUs that cost the process least.
    pub(super) fn preferred_gpus(&self) -> Vec<String> {
        self.cuda().map(|cuda| cuda.shown.clone()).unwrap_or_default()
    }

    /// Whether the process can use these GPUs, and no others beside them.
    pub(super) fn can_use(&self, devices: &[Device]) -> bool {
        let is_real = |device: &Device| device.path.is_none();
        let shows = |cuda: &Cuda| cuda.shown.iter().eq(devices.iter().map(|device| &device.uuid));
        !devices.iter().all(is_real) || self.cuda().is_none_or(shows)
    }

    /// Devices of a lease that the process does not leave before another session needs them.
    pub(super) fn stays_on(&self, devices: &[Device]) -> Vec<u32> {
        // A child may come to the GPUs long after the cell that started it.
        let is_real = devices.iter().all(|device| device.path.is_none());
        let pid = self.child.as_ref().and_then(ChildHandle::pid).filter(|_| is_real);
        let stays = (self.cuda().is_some() || pid.is_some_and(has_children))
            && !matches!(self.services.gpus.release_by(), Release::Respawn);
        let indices = devices.iter().map(|device| device.index);
        indices.filter(|_| stays).collect()
    }

    pub(super) fn cuda(&self) -> Option<&Cuda> {
        let process = self.child.as_ref()?.id;
        self.cuda.as_ref().filter(|cuda| cuda.process == process)
    }
}
