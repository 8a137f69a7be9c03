//! NVIDIA's driver, which takes a process off its GPUs and brings it back, and the part of the shell that waits for it.

use nbos_gpu::LeaseId;
use nbos_protocol::internal::ErrorCode;
use nbos_python::internal::ProcessEvent;

use super::World;
use crate::core::tests::python::Place;
use crate::core::{Event, GpuResiduePolicy, Suspension};

impl World {
    /// The core wants the process off its GPUs.
    pub(super) fn suspend(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let has_lease = host.core.gpus.lease().is_some();
        assert!(!(host.runs_code() && has_lease), "a cell is taken off its GPUs");
        if let Some(python) = &mut host.child {
            assert_eq!(python.place, Place::There, "a process is suspended twice");
            python.place = Place::Leaving;
        }
    }

    /// A cell begins with so many GPUs.
    pub(super) fn use_gpus(&mut self, node: usize, code: &str, gpus: u32) {
        let suspends = self.settings.residue == GpuResiduePolicy::Suspends;
        let Some(python) = self.nodes[node].child.as_mut().filter(|_| suspends) else {
            return;
        };
        let is_away = python.place != Place::There;
        assert!(
            !is_away || code.contains("gpu-free") && gpus == 0,
            "a cell would wait for ever for CUDA in a suspended process"
        );
        self.counts.note("a cell ran in a suspended process", is_away);
        if gpus > 0 && !std::mem::replace(&mut python.has_started_cuda, true) {
            let shown = (0..gpus).map(|gpu| gpu.to_string()).collect();
            python.used = true;
            python.inbox.push_back(ProcessEvent::Cuda { shown });
        }
    }

    /// A lease waits until its process is back on GPUs. False when there is nothing to wait for.
    pub(super) fn holds_back(&mut self, node: usize, msg_id: &str, lease: LeaseId) -> bool {
        let host = &mut self.nodes[node];
        let is_away = host.child.as_ref().is_some_and(|it| it.place != Place::There);
        if is_away && let Some((_, unused)) = host.held_back.replace((msg_id.to_owned(), lease)) {
            host.gpus.release(unused);
        }
        is_away
    }

    /// The driver ends what it has begun, or the shell goes on with the lease that waits. False when neither has anything to do.
    pub(super) fn driver_step(&mut self, node: usize) -> bool {
        let host = &mut self.nodes[node];
        let lent = host.held_back.as_ref().map(|(_, lease)| host.gpus.lent_by(*lease));
        let Some(python) = host.child.as_mut().filter(|it| it.place != Place::There) else {
            return self.grant(node);
        };
        let fails = !self.calm && self.chance.one_in(6);
        let result = match (python.place, python.cuda) {
            (Place::Off, _) if lent.is_none() => return false,
            (Place::Off, cuda) if cuda == lent => {
                python.place = Place::Returning;
                return true;
            }
            (Place::Off, _) => {
                python.foreign = true;
                self.step(node, Event::ForeignGpus);
                return self.grant(node);
            }
            (Place::Leaving, Some(gpus)) if !fails => Suspension::Off { gpus },
            (Place::Leaving, _) if !fails || self.chance.one_in(2) => Suspension::Stays("it is busy".to_owned()),
            _ if fails => Suspension::Lost("the driver has failed".to_owned()),
            _ => Suspension::Back,
        };
        let is_off = matches!(result, Suspension::Off { .. });
        python.place = if is_off { Place::Off } else { Place::There };
        self.counts
            .note("a suspended process came back", result == Suspension::Back);
        self.counts.note("a suspension failed", fails);
        self.step(node, Event::Suspension(result));
        is_off || self.grant(node)
    }

    fn grant(&mut self, node: usize) -> bool {
        let Some((msg_id, lease)) = self.nodes[node].held_back.take() else {
            return false;
        };
        let result = match self.nodes[node].gpus.lent_by(lease) {
            0 => Err(ErrorCode::LeaseOver.error("the lease has ended")),
            _ => Ok(lease),
        };
        self.step(node, Event::Leased { msg_id, result });
        true
    }
}
