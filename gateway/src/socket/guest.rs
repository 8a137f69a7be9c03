//! What holds on the connection of a user who does not own the kernel, or whose right to it ends.

use std::sync::Arc;

use nbos_control::{ControlState, KernelRecord};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::users::Access;
use nbos_protocol::{Channel, KernelId};
use nbos_web::{Caller, Error};
use serde_json::Value;
use tokio::sync::watch;

use crate::bridge::{ClientQueue, Failure, Importance, own};
use crate::framing::Inbound;

/// A connection replaces an earlier one of its session, and guests can read the owner's session id in outputs. So theirs are kept apart.
pub(super) fn session(caller: &Caller, kernel: &KernelRecord, asked: &str) -> String {
    match asked.is_empty() || kernel.spec.owner() == caller.name() {
        true => asked.to_owned(),
        false => format!("{}/{asked}", caller.name()),
    }
}

/// The reason why a user with this right may not send this message.
pub(super) fn objection(access: Access, inbound: &Inbound) -> Option<&'static str> {
    match access {
        Access::Read if !only_reads(inbound) => Some("this kernel is shared with you to read only"),
        Access::Run if marks_or_forgets(inbound) => Some("only the owner of this kernel may use %mark and %forget"),
        Access::Read | Access::Run | Access::Own => None,
    }
}

/// Completions, inspections and widgets' messages run user code too, so a reader may ask only what a front end needs to connect.
fn only_reads(inbound: &Inbound) -> bool {
    inbound.channel != Channel::Stdin
        && matches!(
            inbound.fields.msg_type.as_str(),
            "kernel_info_request" | "comm_info_request"
        )
}

/// Only the owner decides which states are kept. A replica takes these magics only where they begin a line.
fn marks_or_forgets(inbound: &Inbound) -> bool {
    let content: Value = serde_json::from_slice(&inbound.message.content).unwrap_or_default();
    let mut lines = content["code"].as_str().unwrap_or_default().lines();
    let is_magic = |line: &str| matches!(line.split_whitespace().next(), Some("%mark" | "%forget"));
    inbound.fields.msg_type == "execute_request" && lines.any(is_magic)
}

/// A refused cell ends with the reason; other messages have no place to show one.
pub(super) fn refuse(inbound: &Inbound, why: &str, kernel: KernelId, queue: &ClientQueue) {
    if inbound.fields.msg_type == "execute_request" {
        let refusal = ErrorCode::Forbidden.error(why);
        for (channel, message) in own::failed_execute(&kernel.to_string(), &inbound.message, &Failure::Refused(refusal))
        {
            queue.push(channel, message, Importance::Needed);
        }
    }
}

/// Returns when the caller's token is removed or their share is another one. The bridge closes the connections of a deleted kernel.
pub(super) async fn withdrawn(
    mut states: watch::Receiver<Arc<ControlState>>,
    caller: Caller,
    kernel: KernelId,
    had: Access,
) -> Error {
    let differs = |state: &Arc<ControlState>| {
        state
            .kernels
            .get(&kernel)
            .is_some_and(|kernel| caller.access(state, kernel) != Some(had))
    };
    if states.wait_for(differs).await.is_err() {
        // The node is ending, and tells its clients so itself.
        std::future::pending::<()>().await;
    }
    Error::Forbidden("your right to this kernel has changed".to_owned())
}
