//! A replicated service: a Raft group of the control nodes, an actor on each of them that answers for it, and a [`Client`] on every node.
//!
//! A new service needs a [`StateMachine`](crate::StateMachine) and a [`Handler`]. `actors/files/src/service.rs` is a short example.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use nbos_mesh::{Mesh, NodeName, codec};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_supervision::{Restart, SpawnTask as _};
use ractor::ActorCell;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

pub use crate::client::Client;
use crate::client::Packed;
use crate::group::Group;
#[doc(hidden)]
pub use {
    nbos_mesh::Post,
    nbos_supervision::ChildSpec,
    ractor::{Actor, ActorProcessingErr, ActorRef},
};

/// Longest wait for the group. It is below the client's own limit, so that the client hears why.
pub const AGREE_WITHIN: Duration = Duration::from_secs(2);

/// A node that waits for news is answered after this long even if there are none; shorter than its call's deadline.
pub const WATCH_PATIENCE: Duration = Duration::from_millis(1_500);

/// Requests served at once; the senders of further ones try again.
const MAX_AT_ONCE: usize = 256;

/// An encoded answer. A refusal says that this node cannot answer now, and the client asks the next one. A final "no" is an answer.
pub type Answer = Result<Bytes, Refusal>;

/// The part of a service that is its own: the answers to its requests.
///
/// ```
/// use futures_util::future::BoxFuture;
/// use nbos_consensus::service::{AGREE_WITHIN, Answer, Handler, read};
/// use nbos_consensus::{Group, stored};
/// use nbos_mesh::Mesh;
///
/// /// Appends each line to the group's log, and answers what the state machine says.
/// #[derive(Clone)]
/// struct Notes(Mesh, Group);
///
/// impl Handler for Notes {
///     const PATH: &str = "notes";
///
///     fn replica(&self) -> (&Mesh, &Group) {
///         (&self.0, &self.1)
///     }
///
///     fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer> {
///         Box::pin(async move {
///             let line: String = read(request)?;
///             Ok(self.1.propose(stored::encode(1, &line), AGREE_WITHIN).await?)
///         })
///     }
/// }
/// ```
pub trait Handler: Clone + Send + Sync + 'static {
    /// The service's path on the mesh, and its name in the supervision tree.
    const PATH: &str;

    /// The service's kind in the supervision tree.
    const KIND: &str = Self::PATH;

    /// This node's mesh, and its replica of the service's group.
    fn replica(&self) -> (&Mesh, &Group);

    /// Answers a call. Each call has a task of its own, which ends with the actor.
    fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer>;

    /// Takes a cast. It must not block, because all requests wait for it.
    fn hear(&self, _from: NodeName, _request: &[u8]) {}

    /// Starts the tasks and children that belong to the actor, at each start of it.
    fn start(&self, _actor: ActorCell) -> BoxFuture<'_, Result<(), ActorProcessingErr>> {
        Box::pin(async { Ok(()) })
    }
}

/// The actor of a service on one control node.
pub struct Service<M>(PhantomData<M>);

impl<M: Handler> Service<M> {
    /// The actor, for [`Actor::spawn`].
    pub const ACTOR: Self = Self(PhantomData);

    /// The child of a control node's supervisor.
    pub fn child(handler: M) -> ChildSpec {
        ChildSpec::actor(M::PATH, M::KIND, Restart::Permanent, || Self::ACTOR, handler)
    }
}

impl<M: Handler> Actor for Service<M> {
    type Msg = Post;
    type State = (Arc<M>, Arc<Semaphore>);
    type Arguments = M;

    async fn pre_start(&self, myself: ActorRef<Post>, handler: M) -> Result<Self::State, ActorProcessingErr> {
        handler.replica().0.register(M::PATH, myself.get_derived());
        handler.start(myself.get_cell()).await?;
        Ok((Arc::new(handler), Arc::new(Semaphore::new(MAX_AT_ONCE))))
    }

    async fn handle(
        &self,
        myself: ActorRef<Post>,
        Post(delivery): Post,
        (handler, slots): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match (delivery.reply, Arc::clone(slots).try_acquire_owned()) {
            (None, _) => handler.hear(delivery.from.node, &delivery.body),
            (Some(caller), Err(_)) => caller.send(Err(ErrorCode::NodeBusy.refusal("too many requests at once"))),
            (Some(caller), Ok(slot)) => {
                let handler = Arc::clone(handler);
                myself.spawn_task(async move {
                    let answer = handler.answer(&delivery.body).await;
                    caller.send(answer.map(|answer| Packed::encode(handler.replica().1, answer)));
                    drop(slot);
                });
            }
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, (handler, _): &mut Self::State) -> Result<(), ActorProcessingErr> {
        handler.replica().0.unregister(M::PATH);
        Ok(())
    }
}

/// Decodes a request.
///
/// # Errors
/// `NB0606`.
pub fn read<T: DeserializeOwned>(request: &[u8]) -> Result<T, Refusal> {
    codec::decode(request)
        .map_err(|error| ErrorCode::ControlRequestUnreadable.refusal(format!("the request is not readable: {error}")))
}
