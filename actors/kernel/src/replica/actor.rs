//! The replica as ractor sees it.

use nbos_supervision::{StartFuture, Tree};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};

use super::context::Context;
use super::message::Message;
use super::state::State;
use super::{Assignment, HostServices};

/// The replica actor. Its path in the tree and on the mesh is that of its kernel.
pub(super) struct Replica;

/// Starts a replica under a supervisor. `path` is its place in the tree.
pub fn start_replica(
    identity: Assignment,
    services: HostServices,
    tree: Tree,
    path: String,
    supervisor: ActorCell,
) -> StartFuture {
    let arguments = (identity, services, tree, path);
    Box::pin(async move {
        let (replica, _) = Actor::spawn_linked(None, Replica, arguments, supervisor).await?;
        Ok(replica.get_cell())
    })
}

impl Actor for Replica {
    type Msg = Message;
    type State = State;
    type Arguments = (Assignment, HostServices, Tree, String);

    async fn pre_start(&self, myself: ActorRef<Message>, start: Self::Arguments) -> Result<State, ActorProcessingErr> {
        let (identity, services, tree, path) = start;
        State::start(Context {
            identity,
            services,
            myself,
            tree,
            path,
        })
        .await
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        state.handle(message);
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Message>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.stop().await
    }
}
