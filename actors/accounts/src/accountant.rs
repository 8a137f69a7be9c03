//! Answers for the book on a control node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_consensus::{Group, stored};
use nbos_mesh::codec::{self, to_bytes};
use nbos_mesh::{Mesh, Post};
use nbos_protocol::users::Limit;
use nbos_protocol::{Code, KernelId, Refusal};
use nbos_supervision::{ChildSpec, Restart};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::book::{Booking, Entry};
use crate::machine::{FORMAT, Machine};
use crate::sums::{Detail, Selection};
use crate::unix_us;

/// Its mesh path.
pub(crate) const PATH: &str = "accounts";

/// Below the client's own limit, so that it hears why.
const AGREE_WITHIN: Duration = Duration::from_secs(2);

/// Requests served at once; the senders of further ones try again.
const MAX_AT_ONCE: usize = 256;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AccountsRequest {
    Book(Booking),
    Sums { selection: Selection, detail: Detail },
    Records { selection: Selection, after: u64 },
    Used(Vec<Limit>),
}

pub struct Accountant;

#[derive(Clone)]
pub struct Arguments {
    pub mesh: Mesh,
    pub group: Group,
    pub machine: Machine,
    /// Whether the control state has a kernel, or this node does not know yet.
    pub exists: Arc<dyn Fn(KernelId) -> bool + Send + Sync>,
}

impl Accountant {
    /// The child of a control node's supervisor.
    pub fn child(arguments: Arguments) -> ChildSpec {
        ChildSpec::actor(PATH, PATH, Restart::Permanent, || Self, arguments)
    }
}

impl Actor for Accountant {
    type Msg = Post;
    type State = (Arguments, Arc<Semaphore>);
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, around: Arguments) -> Result<Self::State, ActorProcessingErr> {
        around.mesh.register(PATH, myself.get_derived());
        Ok((around, Arc::new(Semaphore::new(MAX_AT_ONCE))))
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        (around, slots): &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match (delivery.reply, Arc::clone(slots).try_acquire_owned()) {
            (None, _) => {}
            (Some(caller), Err(_)) => caller.send(Err(Refusal::new(Code::NodeBusy, "too many requests at once"))),
            (Some(caller), Ok(slot)) => {
                let around = around.clone();
                tokio::spawn(async move {
                    caller.send(around.answer(&delivery.body).await);
                    drop(slot);
                });
            }
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, (around, _): &mut Self::State) -> Result<(), ActorProcessingErr> {
        around.mesh.unregister(PATH);
        Ok(())
    }
}

impl Arguments {
    async fn answer(&self, body: &[u8]) -> Result<Bytes, Refusal> {
        let failed = |error: nbos_consensus::Error| Refusal::new(error.code(), error.to_string());
        let request = codec::decode(body).map_err(|error| Refusal::new(error.code(), error.to_string()))?;
        if !matches!(request, AccountsRequest::Book(_)) {
            // A node that has just started would tell sums that are too low.
            self.group.linearize(AGREE_WITHIN).await.map_err(failed)?;
        }
        let book = &self.machine.0;
        Ok(match request {
            AccountsRequest::Book(booking) => {
                let deleted = book
                    .read()
                    .stored
                    .keys()
                    .copied()
                    .filter(|kernel| !(self.exists)(*kernel))
                    .collect();
                let entry = stored::encode(
                    FORMAT,
                    &Entry {
                        booking,
                        at_us: unix_us(),
                        deleted,
                    },
                );
                self.group.propose(entry, AGREE_WITHIN).await.map_err(failed)?
            }
            AccountsRequest::Sums { selection, detail } => to_bytes(&book.read().sums(&selection, detail)),
            AccountsRequest::Records { selection, after } => to_bytes(&book.read().records(&selection, after)),
            AccountsRequest::Used(limits) => {
                let used = limits
                    .iter()
                    .map(|limit| book.read().used(limit, &*self.exists, unix_us()));
                to_bytes(&used.collect::<Vec<_>>())
            }
        })
    }
}
