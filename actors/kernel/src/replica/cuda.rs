//! CUDA in the replica's process. It starts with the GPUs of one cell and sees no others as long as the process lives; and the process may
//! leave copies of the session's memory there between its cells, until another session needs the GPUs.

mod children;
mod offspring;
mod suspension;

use std::collections::BTreeSet;
use std::time::Duration;

use nbos_gpu::internal::Loss;
use nbos_gpu::{Device, Gpus, LeaseId, Release};
use nbos_protocol::GpuWish;
use nbos_python::internal::ShimOrder;
use nbos_supervision::{ScopedTask, SpawnTask};

use self::children::Children;
use super::context::{Context, now};
use super::leases::Candidates;
use super::message::Message;
use super::process::Process;
use crate::core::{Core, Micros};

pub(super) use self::children::Sightings;

/// A process that was asked to leave a GPU has this long until it is looked for there.
const LEAVES_WITHIN: Duration = Duration::from_secs(1);

/// Copies are mostly gone in milliseconds, but a large process on a loaded machine takes seconds to say so.
const VACATES_WITHIN: Micros = 30_000_000;

/// The hold of the present process on GPUs.
#[derive(Default)]
pub(super) struct Cuda {
    started: Option<Started>,
    /// CUDA has started without a GPU. This outlives the process until the next one starts.
    found_none: bool,
    pub(super) children: Children,
    /// The time at which the process has dropped its copies, or has to have done so.
    vacates_until: Micros,
    risk: Option<Risk>,
    /// A lease for the cell of this `msg_id`, which does not begin before the process is on its GPUs.
    held_back: Option<(String, LeaseId)>,
}

/// A loss that the ledger has heard of. The ledger must not spare the GPUs of a process or a replica that has ended.
struct Risk {
    loss: Loss,
    holder: String,
    gpus: Gpus,
}

impl Drop for Risk {
    fn drop(&mut self) {
        self.gpus.note_loss(std::mem::take(&mut self.holder), Loss::Nothing);
    }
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

impl Cuda {
    /// CUDA has started in the process, with these GPUs or none.
    pub(super) fn has_started(&mut self, cx: &Context, process: &Process, shown: Vec<String>) {
        let Some((id, pid)) = process.id().zip(process.pid()) else {
            return;
        };
        let gpus = cx.services.gpus.clone();
        let devices = gpus.of_uuids(&shown);
        let (holder, of, myself) = (cx.session(), devices.clone(), cx.myself.clone());
        let watch = cx.myself.spawn_task(async move {
            loop {
                gpus.wanted(&holder, &of).await;
                let _ = myself.cast(Message::GpusWanted(id));
                while tokio::time::timeout(LEAVES_WITHIN, gpus.spared(&holder, &of))
                    .await
                    .is_err()
                {
                    let looked = now();
                    if gpus.is_in_the_way(&holder, pid, &of).await {
                        let _ = myself.cast(Message::GpusBlocked(id, looked));
                    }
                }
                let _ = myself.cast(Message::GpusSpared(id));
            }
        });
        self.found_none = shown.is_empty();
        self.started = Some(Started {
            shown,
            devices,
            place: Place::There,
            _watch: ScopedTask::new(watch),
        });
        self.children.has_cuda = true;
    }

    /// The variable that warns the next process. An import may have started CUDA without a GPU, and would do so again before the lease.
    pub(super) fn take_warning(&mut self) -> Option<(String, String)> {
        std::mem::take(&mut self.found_none).then(|| ("NBOS_FOUND_NO_GPU".to_owned(), "1".to_owned()))
    }

    /// Has the process let go of all copies on GPUs.
    pub(super) fn vacate(&mut self, cx: &Context, process: &Process) {
        if let Some(cuda) = &self.started {
            let indices = cuda.devices.iter().copied().collect();
            process.order(cx, ShimOrder::Vacate { indices });
            self.vacates_until = now() + VACATES_WITHIN;
        }
    }

    pub(super) fn vacated(&mut self, cx: &Context, indices: Vec<u32>) {
        self.vacates_until = self.vacates_until.min(now());
        cx.services.gpus.vacated(indices);
    }

    /// Whether a look at a GPU that began then may have found copies which the process was still dropping.
    pub(super) fn was_vacating(&self, at: Micros) -> bool {
        at <= self.vacates_until
    }

    /// Tells the ledger when the price of clearing the process's GPUs has changed.
    pub(super) fn note_loss(&mut self, cx: &Context, core: &Core) {
        let loss = core.loss();
        if self.risk.as_ref().map_or(Loss::Nothing, |risk| risk.loss) != loss {
            let (holder, gpus) = (cx.session(), cx.services.gpus.clone());
            self.risk.get_or_insert_with(|| Risk { loss, holder, gpus }).loss = loss;
            cx.services.gpus.note_loss(cx.session(), loss);
        }
    }

    /// CUDA stays on its first GPUs, so a process that cannot be replaced without a loss waits for these. A suspended one
    /// would lose the memory for which it was suspended.
    pub(super) fn candidates(&self, cx: &Context, core: &Core, wish: GpuWish) -> Candidates {
        let of_work = core
            .work_standing()
            .and_then(|_| self.children.needs().or_else(|| Some(self.devices())));
        if let Some(among) = of_work.filter(|among| among.len() == wish.count as usize) {
            let prefers = self.shown();
            return Candidates {
                wish,
                among,
                after_failure: None,
                prefers,
            };
        }
        let of_kind = cx.services.gpus.of_kind(&wish.kind);
        let own = self.started.as_ref().map(|cuda| &cuda.devices);
        let own = own.filter(|_| self.place() != Place::There || core.needs_its_process());
        let own = own.filter(|own| own.len() == wish.count as usize && own.is_subset(&of_kind));
        let after_failure = (own.is_some() && !core.needs_its_process()).then(|| of_kind.clone());
        let (among, prefers) = (own.cloned().unwrap_or(of_kind), self.shown());
        Candidates {
            wish,
            among,
            after_failure,
            prefers,
        }
    }

    /// Devices of a lease that the process does not leave before another session needs them.
    pub(super) fn stays_on(&self, cx: &Context, devices: &[Device]) -> Vec<u32> {
        // A child may come to the GPUs long after the cell that started it.
        let is_real = devices.iter().all(|device| device.path.is_none());
        let stays = (self.started.is_some() || is_real && self.children.exist())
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

    pub(super) fn devices(&self) -> BTreeSet<u32> {
        self.started.iter().flat_map(|cuda| &cuda.devices).copied().collect()
    }

    fn lent_so_far(&self) -> BTreeSet<u32> {
        self.children.lent_so_far()
    }
}
