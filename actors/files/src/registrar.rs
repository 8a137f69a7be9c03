//! Answers for the index on a control node.

use std::sync::Arc;
use std::time::Duration;

use nbos_consensus::{Group, Parcel, stored};
use nbos_mesh::codec::{self, to_bytes};
use nbos_mesh::{Mesh, Post};
use nbos_protocol::{Code, Refusal};
use nbos_supervision::{ChildSpec, Restart};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::index::{News, Put, Taken};
use crate::machine::FORMAT;
use crate::mirror::Mirror;
use crate::register::Register;

/// Its mesh path.
pub(crate) const PATH: &str = "files";

/// Below the client's own limit, so that it hears why.
const PROPOSE_WITHIN: Duration = Duration::from_secs(2);

/// A node that waits for news is answered after this long even if there are none; shorter than its call's deadline.
const WATCH_PATIENCE: Duration = Duration::from_millis(1_500);

/// Requests served at once; the senders of further ones try again.
const MAX_AT_ONCE: usize = 256;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FilesRequest {
    /// Takes changes of files in.
    Put(Put),
    /// Answered as soon as there are changes after this version, or when there were none for a while.
    Watch { version: u64 },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FilesReply {
    Taken(Taken),
    News(News),
    /// Stands for a reply that is too large for one message.
    Large(Parcel),
    /// The group has no leader at the moment.
    TryAgain {
        why: String,
    },
}

pub struct Registrar;

#[derive(Clone)]
pub struct Arguments {
    pub mesh: Mesh,
    pub group: Group,
    pub register: Register,
}

impl Registrar {
    /// The child of a control node's supervisor.
    pub fn child(arguments: Arguments) -> ChildSpec {
        ChildSpec::actor("files", "files", Restart::Permanent, || Self, arguments)
    }
}

pub struct State {
    group: Group,
    mirror: Arc<Mirror>,
    slots: Arc<Semaphore>,
    mesh: Mesh,
}

impl Actor for Registrar {
    type Msg = Post;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, arguments: Arguments) -> Result<State, ActorProcessingErr> {
        let Arguments { mesh, group, register } = arguments;
        mesh.register(PATH, myself.get_derived());
        Ok(State {
            group,
            mirror: register.mirror,
            slots: Arc::new(Semaphore::new(MAX_AT_ONCE)),
            mesh,
        })
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(caller) = delivery.reply else {
            return Ok(());
        };
        let request = match codec::decode::<FilesRequest>(&delivery.body) {
            Ok(request) => request,
            Err(error) => {
                let why = format!("the request is not readable: {error}");
                caller.send(Err(Refusal::new(Code::UnexpectedAnswer, why)));
                return Ok(());
            }
        };
        let Ok(slot) = Arc::clone(&state.slots).try_acquire_owned() else {
            let why = "too many requests at once".to_owned();
            caller.send(Ok(to_bytes(&FilesReply::TryAgain { why })));
            return Ok(());
        };
        let (group, mirror) = (state.group.clone(), Arc::clone(&state.mirror));
        tokio::spawn(async move {
            let reply = match request {
                FilesRequest::Put(put) => propose(&group, &put).await,
                FilesRequest::Watch { version } => {
                    mirror.reach(version + 1, WATCH_PATIENCE).await;
                    FilesReply::News(mirror.read().news(version))
                }
            };
            let busy = || FilesReply::TryAgain {
                why: "too many large answers at once".to_owned(),
            };
            caller.send(Ok(
                group.pack(&reply, |parcel| parcel.map_or_else(busy, FilesReply::Large))
            ));
            drop(slot);
        });
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.mesh.unregister(PATH);
        Ok(())
    }
}

async fn propose(group: &Group, put: &Put) -> FilesReply {
    let answer = group.propose(stored::encode(FORMAT, put), PROPOSE_WITHIN).await;
    let answer = answer.map_err(|error| error.to_string());
    let taken = answer.and_then(|answer| codec::decode::<Taken>(&answer).map_err(|error| error.to_string()));
    match taken {
        Ok(taken) => FilesReply::Taken(taken),
        Err(why) => FilesReply::TryAgain { why },
    }
}
