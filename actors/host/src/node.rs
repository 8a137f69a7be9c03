//! The node actor: answers for the supervision tree of its node, whatever the node's roles.

use std::time::Duration;

use nbos_mesh::{Mesh, Post};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{NODE_PATH, NodeReply, NodeRequest};
use nbos_supervision::{ChildSpec, Restart, Tree};
use ractor::{Actor, ActorProcessingErr, ActorRef};

/// A restarted child has this long to come up before the caller is told that it has not.
const RESTART_WITHIN: Duration = Duration::from_secs(30);

pub struct NodeActor;

impl NodeActor {
    /// The child of the node's own supervisor.
    pub fn child(mesh: Mesh, tree: Tree) -> ChildSpec {
        ChildSpec::actor("node", "node", Restart::Permanent, || Self, (mesh, tree))
    }
}

pub struct State {
    tree: Tree,
}

impl Actor for NodeActor {
    type Msg = Post;
    type State = State;
    type Arguments = (Mesh, Tree);

    async fn pre_start(&self, myself: ActorRef<Post>, (mesh, tree): (Mesh, Tree)) -> Result<State, ActorProcessingErr> {
        mesh.register(NODE_PATH, myself.get_derived());
        Ok(State { tree })
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match delivery.question() {
            Some((NodeRequest::Tree, responder)) => responder.answer(&NodeReply::Tree(Box::new(state.tree.snapshot()))),
            Some((NodeRequest::Restart { path }, responder)) => {
                let tree = state.tree.clone();
                // The task outlives the actor, which may be the one to be restarted.
                nbos_supervision::spawn(async move {
                    let reply = match tokio::time::timeout(RESTART_WITHIN, tree.restart(&path)).await {
                        Ok(Ok(())) => NodeReply::Done,
                        Ok(Err(error)) => NodeReply::Refused(error.refusal()),
                        Err(_) => NodeReply::Refused(
                            ErrorCode::ActorNotRestarted.refusal(format!("{path} did not come up in time")),
                        ),
                    };
                    responder.answer(&reply);
                });
            }
            None => {}
        }
        Ok(())
    }
}
