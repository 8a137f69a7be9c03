//! The mesh endpoint `objects`: tells peers the port for bulk bytes, and which chunks they must not sweep.

use std::sync::Weak;

use nbos_mesh::{Delivery, Mesh, Post, codec};
use nbos_protocol::internal::Coded;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::node::Node;
use crate::wire::{PATH, Port, Question};

pub(crate) struct ObjectsActor;

#[derive(Clone)]
pub(crate) struct Arguments {
    pub(crate) mesh: Mesh,
    pub(crate) port: u16,
    pub(crate) node: Weak<Node>,
}

impl Actor for ObjectsActor {
    type Msg = Post;
    type State = Arguments;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, args: Arguments) -> Result<Self::State, ActorProcessingErr> {
        args.mesh.register(PATH, myself.get_derived());
        Ok(args)
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        args: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let Delivery {
            from,
            body,
            reply: Some(caller),
        } = delivery
        else {
            return Ok(());
        };
        let answer = codec::decode(&body).and_then(|question| match question {
            Question::WhichPort => codec::encode(&Port(args.port)),
            Question::WhichHeld => {
                let held = args.node.upgrade().map(|node| node.held_at(&from.node));
                codec::encode(&(args.mesh.incarnation(), held.unwrap_or_default()))
            }
        });
        if let Err(error) = &answer {
            tracing::warn!(%from, %error, "unreadable question about chunks");
        }
        caller.send(answer.map_err(|error| error.refusal()));
        Ok(())
    }
}
