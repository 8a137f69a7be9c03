//! Questions to the control nodes about the GPUs of hosts that have no replica of the kernel.

use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::codec;
use nbos_mesh::internal::Leveled;
use nbos_protocol::internal::{CodedError, ErrorCode, RelocationRequest};
use nbos_protocol::{GpuWish, RELOCATE_PATH};

use super::context::Context;
use crate::core::Micros;

/// A control node answers from memory.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Why this host lends nothing to a cell whose GPUs it lacks: `NB0413` while another host has them, else `NB0701` with what there is.
pub(super) fn ask_other_hosts(cx: &Context, wish: &GpuWish) -> impl Future<Output = CodedError> + use<> {
    let (mesh, control) = (cx.services.mesh.clone(), cx.services.control.clone());
    let (question, lacks) = (relocate(cx, wish, 0), format!("this host does not have {wish}"));
    async move {
        for node in &mesh.control_nodes(&control) {
            let answer = mesh.call(node, RELOCATE_PATH, question.clone(), ANSWER_WITHIN).await;
            match answer.map(|answer| codec::decode::<Result<(), CodedError>>(&answer)) {
                Ok(Ok(supplied)) => return supplied.err().unwrap_or_else(|| ErrorCode::GpusNotHeld.error(lacks)),
                error => tracing::debug!(?error, %node, "a control node does not say which gpus there are"),
            }
        }
        ErrorCode::GpusImpossible.error(lacks)
    }
}

/// Tells all control nodes of a cell without room. Their leader acts on it; the core says it again if that had no effect.
pub(super) fn ask_relocation(cx: &Context, wish: &GpuWish, waited_us: Micros) {
    let relocate = relocate(cx, wish, waited_us);
    for node in &cx.services.mesh.control_nodes(&cx.services.control) {
        if let Err(error) = cx.services.mesh.cast(node, RELOCATE_PATH, relocate.clone()) {
            tracing::debug!(%error, %node, "a control node does not hear of a cell without room");
        }
    }
}

fn relocate(cx: &Context, wish: &GpuWish, waited_us: Micros) -> Bytes {
    let (kernel, mut wish) = (cx.identity.kernel, wish.clone());
    wish.kind.memory = wish.kind.memory.max(cx.identity.spec.vram);
    RelocationRequest {
        kernel,
        wish,
        waited_us,
    }
    .encode(cx.level())
}
