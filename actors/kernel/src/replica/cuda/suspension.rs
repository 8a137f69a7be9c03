//! A process that leaves its GPUs as it is. NVIDIA's driver takes all that it has there to host memory, and brings it back for the session's
//! next cell with GPUs. Until then whatever calls CUDA in it waits, so that no cell may that has no GPUs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nbos_gpu::checkpoint::Checkpointer;
use nbos_gpu::{GpuInfo, Gpus, LeaseId, Release};
use nbos_protocol::internal::ErrorCode;
use nbos_python::ChildId;
use nbos_python::internal::ShimOrder;

use super::{Cuda, Place};
use crate::core::{Event, LONGEST_SUSPENSION_US, Suspension};
use crate::replica::context::Context;
use crate::replica::leases::Leases;
use crate::replica::message::Message;
use crate::replica::process::Process;

/// The driver has this long for each GPU, on the way there and on the way back. A process that takes longer is replaced.
const EACH_GPU: Duration = Duration::from_secs(20);

/// Bytes a second, for memory that needs longer. Users of the driver report three times as much on an H100.
const SLOWEST_RATE: u64 = 1_500_000_000;

impl Cuda {
    /// Others need the process's GPUs, and it has more there than copies: it is asked whether it can leave as it is.
    pub(in crate::replica) fn ask_to_suspend(&mut self, cx: &Context, process: &Process) {
        let has_slice = |shown: &[String]| shown.iter().any(|uuid| uuid.starts_with("MIG-"));
        let against = match self.started.as_ref().map(|cuda| has_slice(&cuda.shown)) {
            Some(false) => {
                self.is_at(Place::Between);
                return process.order(cx, ShimOrder::Aside);
            }
            Some(true) => "the driver cannot do that on a slice of a GPU",
            None => "a process that it has started uses them",
        };
        cx.tell(Event::Suspension(Suspension::Stays(against.to_owned())));
    }

    /// The process has nothing against it, so the driver takes it off its GPUs.
    pub(in crate::replica) fn suspend(&self, cx: &Context, process: &Process) {
        if let Some((id, pid, checkpointer)) = checkpointer(cx, process) {
            let (gpus, devices, lent) = (cx.services.gpus.clone(), self.devices(), self.lent_so_far());
            cx.pipe(async move { Message::Suspension(id, suspend(&checkpointer, &gpus, pid, &devices, &lent).await) });
        }
    }

    /// The driver has taken a process off its GPUs, or cannot.
    pub(in crate::replica) fn suspended(&mut self, cx: &Context, process: &Process, result: Suspension) -> Event {
        tracing::info!(?result, "the process was to leave its gpus as it is");
        match &result {
            Suspension::Off { .. } => {
                self.is_at(Place::Suspended);
                cx.services.gpus.vacated(self.devices().into_iter().collect());
            }
            Suspension::Stays(_) => {
                self.is_at(Place::There);
                let shown = self.shown();
                process.order(cx, ShimOrder::Back { shown });
            }
            // The process is to be replaced. Until then it must not call CUDA.
            Suspension::Lost(_) | Suspension::Back => self.is_at(Place::There),
        }
        Event::Suspension(result)
    }

    /// The ledger has granted a lease. The core hears of it when the process is on GPUs.
    pub(in crate::replica) fn admit(
        &mut self,
        cx: &Context,
        process: &Process,
        leases: &mut Leases,
        msg_id: String,
        lease: LeaseId,
    ) -> Vec<Event> {
        if self.place() == Place::There {
            let is_foreign =
                self.started.is_some() && leases.is_real(lease) && leases.lent(lease) != Some(self.shown());
            let (foreign, result) = (is_foreign.then_some(Event::ForeignGpus), Ok(lease));
            return foreign.into_iter().chain([Event::Leased { msg_id, result }]).collect();
        }
        // The core has not heard of the lease of a cell that was interrupted meanwhile, so it would never end it.
        if let Some((_, unused)) = self.held_back.replace((msg_id, lease)) {
            leases.discard(unused);
        }
        self.bring_process(cx, process, leases)
    }

    /// Has the driver put the process on the GPUs of the lease that waits for it. The cell begins when it is there, or is to be replaced.
    pub(in crate::replica) fn bring_process(&mut self, cx: &Context, process: &Process, leases: &Leases) -> Vec<Event> {
        let Some((_, lease)) = self.held_back else {
            return Vec::new();
        };
        let (place, shown, lent) = (self.place(), self.shown(), leases.lent(lease).unwrap_or_default());
        match checkpointer(cx, process) {
            Some(_) if place == Place::Between => Vec::new(),
            // The driver may refuse other GPUs to a process from which CUDA_VISIBLE_DEVICES hides some, so that is not tried.
            Some((id, pid, checkpointer)) if place == Place::Suspended && lent == shown => {
                let (gpus, devices) = (cx.services.gpus.clone(), self.devices());
                self.is_at(Place::Between);
                cx.pipe(async move {
                    let within = time_for(&gpus, &devices, |gpu| gpu.memory_total).await;
                    let back = checkpointer.resume(pid, &BTreeMap::new(), within).await;
                    Message::Back(id, back.map(|()| lent).map_err(|error| error.to_string()))
                });
                Vec::new()
            }
            _ => {
                // CUDA cannot change what it shows to a process: the core knows what to do about others.
                let foreign = (place == Place::Suspended || shown != lent).then_some(Event::ForeignGpus);
                foreign.into_iter().chain(self.grant(leases)).collect()
            }
        }
    }

    /// The driver has put the process on these GPUs, or cannot.
    pub(in crate::replica) fn resumed(
        &mut self,
        cx: &Context,
        process: &Process,
        back: Result<Vec<String>, String>,
    ) -> Event {
        Event::Suspension(match back {
            Ok(shown) => {
                process.order(cx, ShimOrder::Back { shown: shown.clone() });
                self.has_started(cx, process, shown);
                Suspension::Back
            }
            Err(why) => {
                tracing::warn!(why, "the process could not go back to its gpus");
                self.is_at(Place::There);
                Suspension::Lost(why)
            }
        })
    }

    /// The process is gone, with what it had on GPUs: no cell waits for it.
    pub(in crate::replica) fn lose_process(&mut self, cx: &Context, leases: &Leases) {
        let mut lost = std::mem::take(self);
        self.found_none = lost.found_none;
        if let Some(leased) = lost.grant(leases) {
            cx.tell(leased);
        }
    }

    /// Gives the core the lease that was held back.
    pub(in crate::replica) fn grant(&mut self, leases: &Leases) -> Option<Event> {
        let (msg_id, lease) = self.held_back.take()?;
        let is_over = || ErrorCode::LeaseOver.error("the lease ended before the process was on its GPUs");
        let result = leases.lent(lease).map(|_| lease).ok_or_else(is_over);
        Some(Event::Leased { msg_id, result })
    }

    fn is_at(&mut self, place: Place) {
        if let Some(cuda) = &mut self.started {
            cuda.place = place;
        }
    }
}

/// The process that runs, and what suspends it. None where the node does not suspend processes.
fn checkpointer(cx: &Context, process: &Process) -> Option<(ChildId, u32, Checkpointer)> {
    match cx.services.gpus.release_by() {
        Release::Checkpoint(checkpointer) => Some((process.id()?, process.pid()?, checkpointer.clone())),
        Release::Offload | Release::Respawn => None,
    }
}

/// Some processes make the driver hang instead of fail, so what is known to do that is not tried. The process is on `devices`; its
/// children may be on all that were `lent` to it.
async fn suspend(
    checkpointer: &Checkpointer,
    gpus: &Gpus,
    pid: u32,
    devices: &BTreeSet<u32>,
    lent: &BTreeSet<u32>,
) -> Suspension {
    if let Some(other) = gpus.child_on(pid, &(devices | lent)).await {
        return Suspension::Stays(format!("process {other}, which it has started, uses them too"));
    }
    // A GPU that is slow to answer shows no used memory.
    let used = |gpu: &GpuInfo| {
        if gpu.memory_used > 0 {
            gpu.memory_used
        } else {
            gpu.memory_total
        }
    };
    match checkpointer.suspend(pid, time_for(gpus, devices, used).await).await {
        Ok(()) => Suspension::Off {
            gpus: u32::try_from(devices.len()).unwrap_or(u32::MAX),
        },
        Err(error) if error.left_running() => Suspension::Stays(error.to_string()),
        Err(error) => Suspension::Lost(error.to_string()),
    }
}

/// The time that the driver gets to move so many bytes of each device.
async fn time_for(gpus: &Gpus, devices: &BTreeSet<u32>, bytes: fn(&GpuInfo) -> u64) -> Duration {
    let longest = Duration::from_micros(LONGEST_SUSPENSION_US);
    let Ok(all) = gpus.inventory().await else {
        return longest;
    };
    let own = all.iter().filter(|gpu| devices.contains(&gpu.index));
    let times = own.map(|gpu| EACH_GPU.max(Duration::from_secs(bytes(gpu) / SLOWEST_RATE)));
    times.sum::<Duration>().clamp(EACH_GPU, longest)
}
