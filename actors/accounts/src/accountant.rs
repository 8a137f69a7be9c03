//! Answers for the book on a control node.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use nbos_consensus::service::{AGREE_WITHIN, Answer, Handler, read};
use nbos_consensus::{Group, StateMachine as _, stored};
use nbos_mesh::Mesh;
use nbos_mesh::codec::to_bytes;
use nbos_protocol::KernelId;
use nbos_protocol::time::now_us;
use nbos_protocol::users::Limit;
use serde::{Deserialize, Serialize};

use crate::book::{Booking, Entry};
use crate::machine::{FORMAT, Machine};
use crate::sums::{Detail, Selection};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AccountsRequest {
    Book(Booking),
    Sums { selection: Selection, detail: Detail },
    Records { selection: Selection, after: u64 },
    Used(Vec<Limit>),
    Copy,
}

#[derive(Clone)]
pub struct Arguments {
    pub mesh: Mesh,
    pub group: Group,
    pub machine: Machine,
    /// Whether the control state has a kernel, or this node does not know yet.
    pub exists: Arc<dyn Fn(KernelId) -> bool + Send + Sync>,
}

impl Handler for Arguments {
    const PATH: &str = "accounts";

    fn replica(&self) -> (&Mesh, &Group) {
        (&self.mesh, &self.group)
    }

    fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer> {
        Box::pin(async move { self.serve(read(request)?).await })
    }
}

impl Arguments {
    async fn serve(&self, request: AccountsRequest) -> Answer {
        if !matches!(request, AccountsRequest::Book(_)) {
            // A node that has just started would tell sums that are too low.
            self.group.linearize(AGREE_WITHIN).await?;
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
                        at_us: now_us(),
                        deleted,
                    },
                );
                self.group.propose(entry, AGREE_WITHIN).await?
            }
            AccountsRequest::Sums { selection, detail } => to_bytes(&book.read().sums(&selection, detail)),
            AccountsRequest::Records { selection, after } => to_bytes(&book.read().records(&selection, after)),
            AccountsRequest::Copy => to_bytes(&self.machine.snapshot()),
            AccountsRequest::Used(limits) => {
                let used = limits
                    .iter()
                    .map(|limit| book.read().used(limit, &*self.exists, now_us()));
                to_bytes(&used.collect::<Vec<_>>())
            }
        })
    }
}
