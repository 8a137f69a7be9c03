//! CUDA in the replica's process. It starts with the GPUs of one cell and sees no others as long as the process lives; and the process may
//! leave copies of the session's memory there between its cells, until another session needs the GPUs.

mod suspension;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use nbos_gpu::{Device, LeaseId, Release, has_children};
use nbos_protocol::GpuWish;
use nbos_python::internal::ShimOrder;
use nbos_supervision::{ScopedTask, SpawnTask};

use super::context::Context;
use super::leases::Candidates;
use super::message::Message;
use super::process::Process;
use crate::core::Core;

/// A process that was asked to leave a GPU has this long until it is asked again. Copies are gone in milliseconds.
const LEAVES_WITHIN: Duration = Duration::from_secs(1);

/// The hold of the present process on GPUs.
#[derive(Default)]
pub(super) struct Cuda {
    started: Option<Started>,
    child_gpus: Option<ChildProcessGpus>,
    /// A lease for the cell of this `msg_id`, which does not begin before the process is on its GPUs.
    held_back: Option<(String, LeaseId)>,
}

struct Started {
    /// The GPUs that it sees, by uuid in their order.
    shown: Vec<String>,
    /// The same, by their index on this host.
    devices: BTreeSet<u32>,
    place: Place,
    _watch: ScopedTask,
}

/// Where the process is, with all that it has on its GPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    There,
    /// The driver is moving it, or is about to.
    Between,
    Suspended,
}

/// Processes that cells have started may be on any GPU that a cell had, also where the kernel's own process has never called CUDA.
struct ChildProcessGpus {
    devices: BTreeSet<u32>,
    _watch: ScopedTask,
}

impl Cuda {
    /// A cell is about to run on the GPUs with these uuids.
    pub(super) fn watch_child_processes(&mut self, cx: &Context, process: &Process, lent: &[String]) {
        let (lent, known) = (cx.services.gpus.of_uuids(lent), self.lent_so_far());
        if !lent.is_subset(&known) {
            self.watch_child_processes_on(cx, process, &lent | &known);
        }
    }

    /// The GPUs on which the process itself is have a watch of their own.
    fn watch_child_processes_on(&mut self, cx: &Context, process: &Process, devices: BTreeSet<u32>) {
        let Some((id, pid)) = process.id().zip(process.pid()) else {
            return;
        };
        let others = &devices - &self.devices();
        let (gpus, holder, myself) = (cx.services.gpus.clone(), cx.session(), cx.myself.clone());
        let watch = cx.myself.spawn_task(async move {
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
                    let _ = myself.cast(Message::GpusWanted(id));
                }
            }
        });
        self.child_gpus = Some(ChildProcessGpus {
            devices,
            _watch: ScopedTask::new(watch),
        });
    }

    /// CUDA has started in the process, with these GPUs or none.
    pub(super) fn has_started(&mut self, cx: &Context, process: &Process, shown: Vec<String>) {
        let Some(id) = process.id() else {
            return;
        };
        let gpus = cx.services.gpus.clone();
        let devices = gpus.of_uuids(&shown);
        let (holder, of, myself) = (cx.session(), devices.clone(), cx.myself.clone());
        let watch = cx.myself.spawn_task(async move {
            loop {
                gpus.wanted(&holder, &of).await;
                let _ = myself.cast(Message::GpusWanted(id));
                tokio::time::sleep(LEAVES_WITHIN).await;
            }
        });
        self.started = Some(Started {
            shown,
            devices,
            place: Place::There,
            _watch: ScopedTask::new(watch),
        });
        if let Some(child_gpus) = self.child_gpus.take() {
            self.watch_child_processes_on(cx, process, child_gpus.devices);
        }
    }

    /// Has the process let go of all copies on GPUs.
    pub(super) fn vacate(&self, cx: &Context, process: &Process) {
        if let Some(cuda) = &self.started {
            let indices = cuda.devices.iter().copied().collect();
            process.order(cx, ShimOrder::Vacate { indices });
        }
    }

    /// CUDA stays on its first GPUs, so a process that cannot be replaced without a loss waits for these.
    pub(super) fn candidates(&self, cx: &Context, core: &Core, wish: GpuWish) -> Candidates {
        let of_kind = cx.services.gpus.of_kind(&wish.kind);
        let own = self.started.as_ref().map(|cuda| &cuda.devices);
        let own = own.filter(|_| self.place() == Place::There && core.needs_its_process());
        let own = own.filter(|own| own.len() == wish.count as usize && own.is_subset(&of_kind));
        let (among, prefers) = (own.cloned().unwrap_or(of_kind), self.shown());
        Candidates { wish, among, prefers }
    }

    /// Devices of a lease that the process does not leave before another session needs them.
    pub(super) fn stays_on(&self, cx: &Context, process: &Process, devices: &[Device]) -> Vec<u32> {
        // A child may come to the GPUs long after the cell that started it.
        let is_real = devices.iter().all(|device| device.path.is_none());
        let pid = process.pid().filter(|_| is_real);
        let stays = (self.started.is_some() || pid.is_some_and(has_children))
            && !matches!(cx.services.gpus.release_by(), Release::Respawn);
        let indices = devices.iter().map(|device| device.index);
        indices.filter(|_| stays).collect()
    }

    fn place(&self) -> Place {
        self.started.as_ref().map_or(Place::There, |cuda| cuda.place)
    }

    fn shown(&self) -> Vec<String> {
        self.started.as_ref().map(|cuda| cuda.shown.clone()).unwrap_or_default()
    }

    fn devices(&self) -> BTreeSet<u32> {
        self.started.iter().flat_map(|cuda| &cuda.devices).copied().collect()
    }

    fn lent_so_far(&self) -> BTreeSet<u32> {
        self.child_gpus.iter().flat_map(|it| &it.devices).copied().collect()
    }
}
