//! Questions and news to the kernel's other replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use nbos_mesh::{NodeName, PeerState};
use nbos_protocol::internal::{Coded, ErrorCode, GpuRequest, GpuRequestId, KernelReply, KernelRequest};
use nbos_protocol::{LentCell, Version};
use nbos_supervision::SpawnTask;

use super::context::Context;
use super::leases::place;
use super::message::Message;
use crate::core::{Event, Liveness, Micros};

/// Another replica answers at once, or after the time that it was given.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Above the deadline of a hand-over at the other replica.
const MOVE_WITHIN: Duration = Duration::from_secs(34);

/// Why another replica gave no answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Silence {
    /// Its host answers and does not run it now: nor does its Python process run.
    NoReplica,
    Unknown,
}

/// Asks the executor to commit what a full pass finds.
pub(super) fn ask_scrub(cx: &Context, asked: u64, host: NodeName, within: Micros, known: Version) {
    let within = Duration::from_micros(within) + ANSWER_WITHIN;
    ask(cx, host, KernelRequest::Scrub, within, move |reply| Event::Scrubbed {
        asked,
        version: match reply {
            Ok(KernelReply::Scrubbed { version }) => Some(version),
            // Without a replica no process runs there that could hold more.
            Err(Silence::NoReplica) => Some(known),
            _ => None,
        },
    });
}

/// Asks a host's replica to become the executor for a cell.
pub(super) fn ask_move(cx: &Context, host: NodeName, msg_id: String, lent: Option<Box<LentCell>>) {
    let request = KernelRequest::BecomeExecutorFor {
        msg_id: msg_id.clone(),
        lent,
    };
    ask(cx, host, request, MOVE_WITHIN, move |reply| Event::Moved {
        msg_id,
        done: matches!(reply, Ok(KernelReply::Done)),
        ended: match reply {
            Ok(KernelReply::Refused(refusal)) => refusal.has_code(ErrorCode::PinnedHomeEnded),
            Ok(_) => false,
            Err(silence) => silence == Silence::NoReplica,
        },
    });
}

/// Asks a host's replica to become the executor. If it does, the log tells this one.
pub(super) fn ask_handover(cx: &Context, host: NodeName) {
    ask(
        cx,
        host.clone(),
        KernelRequest::Handover,
        MOVE_WITHIN,
        move |reply| match reply {
            Ok(KernelReply::Done) => Event::Tick,
            _ => Event::HandoverFailed(host),
        },
    );
}

/// Asks a host's replica to keep GPUs there for a cell.
pub(super) fn ask_gpus(cx: &Context, host: NodeName, gpus: GpuRequest) {
    let (id, within) = (gpus.id, Duration::from_micros(gpus.within_us) + ANSWER_WITHIN);
    let request = KernelRequest::ReserveGpus(gpus);
    ask(cx, host.clone(), request, within, move |reply| {
        let result = match reply {
            Ok(KernelReply::Done) => Ok(()),
            Ok(KernelReply::Refused(refusal)) => Err(refusal),
            _ => Err(ErrorCode::GpusNotHeld.error("the replica did not answer")),
        };
        Event::Reserved { id, host, result }
    });
}

/// Asks where a cell stands in a host's queue for GPUs.
pub(super) fn ask_place(cx: &Context, host: NodeName, id: GpuRequestId) {
    if host == *cx.services.mesh.local() {
        let place = place(cx);
        cx.pipe(async move {
            let place = place.await;
            Event::Place { id, host, place }
        });
        return;
    }
    ask(cx, host.clone(), KernelRequest::Place, ANSWER_WITHIN, move |reply| {
        let place = match reply {
            Ok(KernelReply::Place(place)) => place,
            _ => None,
        };
        Event::Place { id, host, place }
    });
}

/// Asks another replica of this kernel; what comes of it is an event.
fn ask(
    cx: &Context,
    host: NodeName,
    request: KernelRequest,
    within: Duration,
    event: impl FnOnce(Result<KernelReply, Silence>) -> Event + Send + 'static,
) {
    let (mesh, kernel) = (cx.services.mesh.clone(), cx.identity.kernel);
    cx.pipe(async move {
        let reply = mesh.ask_replica(&host, kernel, &request, within).await;
        let reply = reply.map_err(|error| {
            tracing::info!(%error, %host, "a replica did not answer");
            match error {
                nbos_mesh::Error::NoSuchPath { .. } => Silence::NoReplica,
                _ => Silence::Unknown,
            }
        });
        event(reply)
    });
}

pub(super) fn liveness(cx: &Context) -> BTreeMap<NodeName, Liveness> {
    let mesh = &cx.services.mesh;
    let peers = mesh.subscribe().borrow().clone();
    cx.identity
        .membership
        .members
        .iter()
        .filter(|member| member.host != *mesh.local())
        .map(|member| {
            let status = peers.get(&member.host);
            let ended = status.and_then(|status| status.incarnation.filter(|_| status.ended));
            let liveness = match status.map_or(PeerState::Down, |status| status.state) {
                PeerState::Up { incarnation } => Liveness::Up {
                    incarnation: incarnation.0,
                },
                PeerState::Suspected => Liveness::Suspected,
                PeerState::Down => ended.map_or(Liveness::Down, |it| Liveness::Ended { incarnation: it.0 }),
            };
            (member.host.clone(), liveness)
        })
        .collect()
}

/// Tells a replica something without waiting for what it says.
pub(super) fn tell(cx: &Context, host: NodeName, request: KernelRequest) {
    let (mesh, kernel) = (cx.services.mesh.clone(), cx.identity.kernel);
    // The news is true even when this replica ends at once.
    nbos_supervision::spawn(async move { mesh.ask_replica(&host, kernel, &request, ANSWER_WITHIN).await });
}

pub(super) fn watch(cx: &Context) {
    let (mut peers, replica) = (cx.services.mesh.subscribe(), cx.myself.clone());
    cx.myself.spawn_task(async move {
        while peers.changed().await.is_ok() {
            let _ = replica.cast(Message::PeersChanged);
        }
    });
}
