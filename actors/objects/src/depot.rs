//! The mesh endpoint `depot`: a host keeps, gives and takes chunks for a gateway, while a session is on its way into or out of a kernel.
//!
//! The holds belong to no replica, so they outlast the source's next cells, its moves and its deletion. They live in memory. A new kernel
//! does not rely on them: it commits its image only when its own hosts have every chunk (invariant 16).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::{Mesh, Post};
use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_supervision::{ChildSpec, Restart, ScopedTask, SpawnTask};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::{BlobId, Chunks, Error, FetchPriority, Objects, Peers};

/// Mesh path of the depot, on nodes with the host role.
pub const DEPOT_PATH: &str = "depot";

/// A hold ends so long after its last renewal, because its gateway may be gone.
const LEASE: Duration = Duration::from_secs(120);

/// Each fork, export or import that is under way has one.
const MAX_HOLDS: usize = 4_096;

/// A full disk is waited for so long, because a sweep may make room.
const DISK_WITHIN: Duration = Duration::from_secs(10);

/// A cold copy of one chunk has so long to come.
const COLD_WITHIN: Duration = Duration::from_secs(20);

/// The answer is the chunk for `Get`, and empty for all others. Only `Hold`, `Put` and `Get` need to be calls.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DepotRequest {
    /// These chunks are no garbage on this host, also those that have yet to come.
    Hold {
        hold: u128,
        chunks: Vec<BlobId>,
    },
    Renew {
        hold: u128,
    },
    Release {
        hold: u128,
    },
    /// The time that this takes does not tell `user` whether another user has the chunk.
    Put {
        id: BlobId,
        chunk: Bytes,
        user: String,
    },
    Get {
        id: BlobId,
    },
}

#[non_exhaustive]
pub struct Depot;

impl Depot {
    /// The child of the supervisor `objects`.
    pub fn child(mesh: Mesh, objects: Objects) -> ChildSpec {
        ChildSpec::actor("depot", "depot", Restart::Permanent, || DepotActor, (mesh, objects))
    }
}

struct DepotActor;

struct State {
    objects: Objects,
    /// Each task owns its hold, and ends when it is not renewed.
    holds: BTreeMap<u128, (Arc<Notify>, ScopedTask)>,
}

impl Actor for DepotActor {
    type Msg = Post;
    type State = State;
    type Arguments = (Mesh, Objects);

    async fn pre_start(&self, myself: ActorRef<Post>, start: Self::Arguments) -> Result<State, ActorProcessingErr> {
        let ((mesh, objects), holds) = (start, BTreeMap::new());
        mesh.register(DEPOT_PATH, myself.get_derived());
        Ok(State { objects, holds })
    }

    async fn handle(&self, myself: ActorRef<Post>, post: Post, state: &mut State) -> Result<(), ActorProcessingErr> {
        let (request, caller) = (nbos_mesh::codec::decode(&post.0.body), post.0.reply);
        let answer = move |result| {
            caller
                .into_iter()
                .zip([result])
                .for_each(|(it, result)| it.send(result))
        };
        let objects = state.objects.clone();
        match request {
            Ok(DepotRequest::Hold { hold, chunks }) => answer(state.hold(hold, &chunks, &myself)),
            Ok(DepotRequest::Renew { hold }) => {
                if let Some((renewal, _)) = state.holds.get(&hold) {
                    renewal.notify_one();
                }
            }
            Ok(DepotRequest::Release { hold }) => drop(state.holds.remove(&hold)),
            Ok(DepotRequest::Put { id, chunk, user }) => drop(myself.spawn_task(async move {
                answer(store(objects, id, chunk, &user).await.map(|()| Bytes::new()));
            })),
            Ok(DepotRequest::Get { id }) => drop(myself.spawn_task(async move {
                answer(read(&objects, id).await.map_err(refusal));
            })),
            Err(error) => answer(Err(error.refusal())),
        }
        Ok(())
    }
}

impl State {
    fn hold(&mut self, name: u128, chunks: &[BlobId], myself: &ActorRef<Post>) -> Result<Bytes, Refusal> {
        self.holds.retain(|_, (_, task)| !task.is_finished());
        if self.holds.len() >= MAX_HOLDS {
            let why = "too many forks, exports and imports are under way; try again";
            return Err(ErrorCode::TooManyPending.refusal(why));
        }
        let (hold, renewal) = (self.objects.hold_for_reading(chunks), Arc::new(Notify::new()));
        let renewed = Arc::clone(&renewal);
        let task = myself.spawn_task(async move {
            while tokio::time::timeout(LEASE, renewed.notified()).await.is_ok() {}
            drop(hold);
        });
        self.holds.insert(name, (renewal, ScopedTask::new(task)));
        Ok(Bytes::new())
    }
}

async fn store(objects: Objects, id: BlobId, chunk: Bytes, user: &str) -> Result<(), Refusal> {
    let alone = Peers {
        quorums: Vec::new(),
        priority: FetchPriority::Background,
    };
    let chunks = Chunks::new(objects, alone, DISK_WITHIN).of_user(user);
    chunks.take_in(id, chunk, |_waits| ()).await
}

/// The gateway asks the other hosts itself, so only a cold copy is fetched here.
async fn read(objects: &Objects, id: BlobId) -> Result<Bytes, Error> {
    objects.node.fetch(&[id], &[], COLD_WITHIN, |_bytes| ()).await?;
    objects.node.read(id).await
}

fn refusal(error: Error) -> Refusal {
    error.refusal()
}
