//! A process that leaves its GPUs as it is. NVIDIA's driver takes all that it has there to host memory, and brings it back for the session's
//! next cell with GPUs. Until then whatever calls CUDA in it waits, so that no cell may that has no GPUs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nbos_gpu::checkpoint::Checkpointer;
use nbos_gpu::{Gpus, LeaseId, Release};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_python::{ChildHandle, ChildId, Order};

use super::actor::State;
use super::cuda::Place;
use super::message::Message;
use crate::core::{Event, Suspension};

/// The driver has this long for the way there, and for the way back: 64 GiB at 3.4 GB/s, a slow bus. A process that takes longer is replaced.
const WITHIN: Duration = Duration::from_secs(20);

impl State {
    /// Others need the process's GPUs, and it has more there than copies: it is asked whether it can leave as it is.
    pub(super) fn ask_to_suspend(&mut self) {
        let has_slice = |shown: &[String]| shown.iter().any(|uuid| uuid.starts_with("MIG-"));
        let against = match self.cuda().map(|cuda| has_slice(&cuda.shown)) {
            Some(false) => {
                self.is_at(Place::Between);
                return self.order(Order::Aside);
            }
            Some(true) => "the driver cannot do that on a slice of a GPU",
            None => "a process that it has started uses them",
        };
        // The core is in the middle of a step.
        let event = Event::Suspension(Suspension::Stays(against.to_owned()));
        let _ = self.myself.cast(Message::Event(event));
    }

    /// The process has answered. If nothing is against it, the driver takes it off its GPUs.
    pub(super) fn suspend(&mut self, against: Option<String>) {
        let Some((process, pid, checkpointer)) = self.checkpointer() else {
            return;
        };
        if let Some(against) = against {
            return self.suspended(Suspension::Stays(against));
        }
        let devices = self.cuda().map(|cuda| cuda.devices.clone()).unwrap_or_default();
        let lent = self.child_gpus.as_ref().map(|it| it.devices.clone());
        let gpus = self.services.gpus.clone();
        self.pipe(async move {
            let result = suspend(&checkpointer, &gpus, pid, &devices, &lent.unwrap_or_default()).await;
            Message::Suspension(process, result)
        });
    }

    /// The driver has taken a process off its GPUs, or cannot.
    pub(super) fn suspended(&mut self, result: Suspension) {
        tracing::info!(?result, "the process was to leave its gpus as it is");
        match &result {
            Suspension::Off { .. } => {
                self.is_at(Place::Suspended);
                let left = self.cuda().map(|cuda| cuda.devices.iter().copied().collect());
                self.services.gpus.vacated(left.unwrap_or_default());
            }
            Suspension::Stays(_) => {
                self.is_at(Place::There);
                let shown = self.preferred_gpus();
                self.order(Order::Back { shown });
            }
            // The process is to be replaced. Until then it must not call CUDA.
            Suspension::Lost(_) | Suspension::Back => self.is_at(Place::There),
        }
        self.step(Event::Suspension(result));
        self.bring_process();
    }

    /// Has the driver put the process on the GPUs of the lease that waits for it. The cell begins when it is there, or is to be replaced.
    pub(super) fn bring_process(&mut self) {
        let Some((msg_id, lease)) = self.leases.held_back.take() else {
            return;
        };
        let (place, shown) = match self.cuda() {
            Some(cuda) => (cuda.place, cuda.shown.clone()),
            None => (Place::There, Vec::new()),
        };
        let lent = self.lent(lease).unwrap_or_default();
        match self.checkpointer() {
            Some(_) if place == Place::Between => self.leases.held_back = Some((msg_id, lease)),
            Some((process, pid, checkpointer)) if place == Place::Suspended && lent.len() == shown.len() => {
                self.leases.held_back = Some((msg_id, lease));
                self.is_at(Place::Between);
                self.pipe(async move {
                    let moves: BTreeMap<String, String> = shown.into_iter().zip(lent.iter().cloned()).collect();
                    let back = checkpointer.resume(pid, &moves, WITHIN).await;
                    Message::Back(process, back.map(|()| lent).map_err(|error| error.to_string()))
                });
            }
            _ => {
                // CUDA cannot change what it shows to a process: the core knows what to do about others.
                if place == Place::Suspended || shown != lent {
                    self.step(Event::ForeignGpus);
                }
                self.grant(msg_id, lease);
            }
        }
    }

    /// The driver has put the process on these GPUs, or cannot.
    pub(super) fn resumed(&mut self, back: Result<Vec<String>, String>) {
        let result = match back {
            Ok(shown) => {
                self.order(Order::Back { shown: shown.clone() });
                self.cuda_started(shown);
                Suspension::Back
            }
            Err(why) => {
                tracing::warn!(why, "the process could not go back to its gpus");
                self.is_at(Place::There);
                Suspension::Lost(why)
            }
        };
        self.step(Event::Suspension(result));
        if let Some((msg_id, lease)) = self.leases.held_back.take() {
            self.grant(msg_id, lease);
        }
    }

    /// The process is gone, with what it had on GPUs: no cell waits for it.
    pub(super) fn lose_process(&mut self) {
        self.cuda = None;
        self.child_gpus = None;
        if let Some((msg_id, lease)) = self.leases.held_back.take() {
            // The core may be in the middle of a step.
            let result = self.result_of(lease);
            let _ = self.myself.cast(Message::Event(Event::Leased { msg_id, result }));
        }
    }

    fn grant(&mut self, msg_id: String, lease: LeaseId) {
        let result = self.result_of(lease);
        self.step(Event::Leased { msg_id, result });
    }

    fn result_of(&self, lease: LeaseId) -> Result<LeaseId, Refusal> {
        let is_over = || ErrorCode::LeaseOver.refusal("the lease ended before the process was on its GPUs");
        self.lent(lease).map(|_| lease).ok_or_else(is_over)
    }

    fn is_at(&mut self, place: Place) {
        if let Some(cuda) = &mut self.cuda {
            cuda.place = place;
        }
    }

    /// The process that runs, and what suspends it. None where the node does not suspend processes.
    fn checkpointer(&self) -> Option<(ChildId, u32, Checkpointer)> {
        let child = self.child.as_ref()?;
        match self.services.gpus.release_by() {
            Release::Checkpoint(checkpointer) => Some((child.id, ChildHandle::pid(child)?, checkpointer.clone())),
            Release::Offload | Release::Respawn => None,
        }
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
    match checkpointer.suspend(pid, WITHIN).await {
        Ok(()) => Suspension::Off {
            gpus: u32::try_from(devices.len()).unwrap_or(u32::MAX),
        },
        Err(error) if error.left_running() => Suspension::Stays(error.to_string()),
        Err(error) => Suspension::Lost(error.to_string()),
    }
}
