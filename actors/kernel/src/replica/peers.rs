//! Questions and news to the kernel's other replicas.

use std::time::Duration;

use nbos_mesh::NodeName;
use nbos_mesh::codec::{self, to_bytes};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{ElectionId, GpuKind, GpuReservation, LentCell, ReplicaReply, ReplicaRequest, replica_path};
use serde::Serialize;

use super::actor::State;
use crate::core::{Event, Micros};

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

impl State {
    /// Asks the executor to commit what a full pass finds.
    pub(super) fn ask_scrub(&self, asked: u64, host: NodeName, within: Micros) {
        let within = Duration::from_micros(within) + ANSWER_WITHIN;
        let known = self.core.state().version();
        self.ask(host, &ReplicaRequest::Scrub, within, move |reply| Event::Scrubbed {
            asked,
            version: match reply {
                Ok(ReplicaReply::Scrubbed { version }) => Some(version),
                // Without a replica no process runs there that could hold more.
                Err(Silence::NoReplica) => Some(known),
                _ => None,
            },
        });
    }

    /// Asks a host's replica to become the executor for a cell.
    pub(super) fn ask_move(&self, host: NodeName, msg_id: String, lent: Option<Box<LentCell>>) {
        let request = ReplicaRequest::BecomeExecutorFor {
            msg_id: msg_id.clone(),
            lent,
        };
        self.ask(host, &request, MOVE_WITHIN, move |reply| Event::Moved {
            msg_id,
            done: matches!(reply, Ok(ReplicaReply::Done)),
            ended: match reply {
                Ok(ReplicaReply::Refused(refusal)) => refusal.has_code(ErrorCode::PinnedHomeEnded),
                Ok(_) => false,
                Err(silence) => silence == Silence::NoReplica,
            },
        });
    }

    /// Asks a host's replica to become the executor. If it does, the log tells this one.
    pub(super) fn ask_handover(&self, host: NodeName) {
        self.ask(
            host.clone(),
            &ReplicaRequest::Handover,
            MOVE_WITHIN,
            move |reply| match reply {
                Ok(ReplicaReply::Done) => Event::Tick,
                _ => Event::HandoverFailed(host),
            },
        );
    }

    /// Asks a host's replica to keep GPUs there for a cell.
    pub(super) fn ask_gpus(&self, host: NodeName, room: GpuReservation, kind: GpuKind) {
        let (election, within) = (room.election, Duration::from_micros(room.within_us) + ANSWER_WITHIN);
        let request = (ReplicaRequest::ReserveGpus(room), kind);
        self.ask(host.clone(), &request, within, move |reply| {
            let result = match reply {
                Ok(ReplicaReply::Done) => Ok(()),
                Ok(ReplicaReply::Refused(refusal)) => Err(refusal),
                _ => Err(ErrorCode::GpusNotHeld.refusal("the replica did not answer")),
            };
            Event::Reserved { election, host, result }
        });
    }

    /// Asks where a cell stands in a host's line for GPUs.
    pub(super) fn ask_place(&self, host: NodeName, election: ElectionId) {
        if host == *self.services.mesh.local() {
            let place = self.place();
            self.pipe(async move {
                let place = place.await;
                Event::Place { election, host, place }
            });
            return;
        }
        self.ask(host.clone(), &ReplicaRequest::Place, ANSWER_WITHIN, move |reply| {
            let place = match reply {
                Ok(ReplicaReply::Place(place)) => place,
                _ => None,
            };
            Event::Place { election, host, place }
        });
    }

    /// Asks another replica of this kernel; what comes of it is an event.
    fn ask(
        &self,
        host: NodeName,
        request: &impl Serialize,
        within: Duration,
        event: impl FnOnce(Result<ReplicaReply, Silence>) -> Event + Send + 'static,
    ) {
        let mesh = self.services.mesh.clone();
        let (path, body) = (replica_path(self.identity.kernel), to_bytes(request));
        self.pipe(async move {
            let reply = match mesh.call(&host, &path, body, within).await {
                Ok(reply) => codec::decode(&reply).map_err(|_| Silence::Unknown),
                Err(error) => {
                    tracing::info!(%error, %host, "a replica did not answer");
                    let is_missing = matches!(error, nbos_mesh::Error::NoSuchPath { .. });
                    Err(if is_missing {
                        Silence::NoReplica
                    } else {
                        Silence::Unknown
                    })
                }
            };
            event(reply)
        });
    }

    /// Tells a replica something without waiting for what it says.
    pub(super) fn tell(&self, host: NodeName, request: &ReplicaRequest) {
        let (mesh, path) = (self.services.mesh.clone(), replica_path(self.identity.kernel));
        let body = to_bytes(request);
        // The news is true even when this replica ends at once.
        nbos_supervision::spawn(async move { mesh.call(&host, &path, body, ANSWER_WITHIN).await });
    }
}
