//! Which GPUs can serve a cell: those of this host, and through the control nodes those of other hosts.

use std::collections::BTreeSet;
use std::time::Duration;

use nbos_mesh::codec::to_bytes;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{GpuWish, RELOCATE_PATH, Refusal, Relocate};

use super::actor::State;
use super::cuda::Place;
use crate::core::Micros;

/// A control node answers from memory.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

impl State {
    /// The devices of this host that will do. CUDA stays on its first GPUs, so a process that cannot be replaced without a loss waits for
    /// these.
    pub(super) fn devices_for(&self, wish: &GpuWish) -> BTreeSet<u32> {
        let of_kind = self.services.gpus.of_kind(&wish.kind);
        let cuda = self
            .cuda()
            .filter(|cuda| cuda.place == Place::There && self.core.needs_its_process());
        let own = cuda.map(|cuda| &cuda.devices);
        let own = own.filter(|own| own.len() == wish.count as usize && own.is_subset(&of_kind));
        own.cloned().unwrap_or(of_kind)
    }

    /// Why this host lends nothing to a cell whose GPUs it lacks: `NB0413` while another host has them, else `NB0701` with what there is.
    pub(super) fn ask_other_hosts(&self, wish: &GpuWish) -> impl Future<Output = Refusal> + use<> {
        let (mesh, control) = (self.services.mesh.clone(), self.services.control.clone());
        let (question, lacks) = (self.relocate(wish, 0), format!("this host does not have {wish}"));
        async move {
            for node in &mesh.control_nodes(&control) {
                match mesh
                    .ask::<_, Result<(), Refusal>>(node, RELOCATE_PATH, &question, ANSWER_WITHIN)
                    .await
                {
                    Ok(Ok(())) => return ErrorCode::GpusNotHeld.refusal(lacks),
                    Ok(Err(refusal)) => return refusal,
                    Err(error) => tracing::debug!(%error, %node, "a control node does not say which gpus there are"),
                }
            }
            ErrorCode::GpusImpossible.refusal(lacks)
        }
    }

    /// Tells all control nodes of a cell without room. Their leader acts on it; the core says it again if that had no effect.
    pub(super) fn ask_relocation(&self, wish: &GpuWish, waited_us: Micros) {
        let relocate = to_bytes(&self.relocate(wish, waited_us));
        for node in &self.services.mesh.control_nodes(&self.services.control) {
            if let Err(error) = self.services.mesh.cast(node, RELOCATE_PATH, relocate.clone()) {
                tracing::debug!(%error, %node, "a control node does not hear of a cell without room");
            }
        }
    }

    fn relocate(&self, wish: &GpuWish, waited_us: Micros) -> (Relocate, Option<String>) {
        let relocate = Relocate {
            kernel: self.identity.kernel,
            gpus: wish.count,
            vram: wish.kind.memory.max(self.identity.spec.vram),
            waited_us,
        };
        (relocate, wish.kind.model.clone())
    }
}
