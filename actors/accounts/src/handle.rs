//! Asks the control nodes about the accounts, one after the other.

use std::sync::Arc;
use std::time::Duration;

use nbos_mesh::Mesh;
use nbos_protocol::usage::UsageRecord;
use nbos_protocol::users::Limit;
use nbos_protocol::{Code, NodeName, Refusal};
use serde::de::DeserializeOwned;

use crate::accountant::{AccountsRequest, PATH};
use crate::book::{Booking, Verdict};
use crate::sums::{Detail, Selection, Sum, SumKey};

/// One control node's time to answer; it hides an election.
const ASK_WITHIN: Duration = Duration::from_millis(2_500);

/// Cheap clone. Every call fails with `NB0601` when no control node answers.
#[derive(Clone)]
pub struct Accounts {
    pub(crate) mesh: Mesh,
    /// This node first if it is one of them.
    control: Arc<[NodeName]>,
}

impl Accounts {
    pub fn new(mesh: Mesh, mut control: Vec<NodeName>) -> Self {
        control.sort_by_key(|node| node != mesh.local());
        Self {
            mesh,
            control: control.into(),
        }
    }

    pub async fn sums(&self, selection: Selection, detail: Detail) -> Result<Vec<(SumKey, Sum)>, Refusal> {
        self.ask(&AccountsRequest::Sums { selection, detail }).await
    }

    /// A page of the leases that have ended; an empty one is the last.
    pub async fn records(&self, selection: Selection, after: u64) -> Result<Vec<UsageRecord>, Refusal> {
        self.ask(&AccountsRequest::Records { selection, after }).await
    }

    /// How much of each limit is in use; none for kernels and memory, which are counted elsewhere.
    pub async fn used(&self, limits: Vec<Limit>) -> Result<Vec<Option<u64>>, Refusal> {
        self.ask(&AccountsRequest::Used(limits)).await
    }

    pub(crate) async fn book(&self, booking: Booking) -> Verdict {
        self.ask::<Verdict>(&AccountsRequest::Book(booking)).await?
    }

    async fn ask<A: DeserializeOwned>(&self, request: &AccountsRequest) -> Result<A, Refusal> {
        let mut why = "there are none".to_owned();
        for node in self.control.iter() {
            match self.mesh.ask(node, PATH, request, ASK_WITHIN).await {
                Ok(answer) => return Ok(answer),
                Err(error) => why = format!("{node}: {error}"),
            }
        }
        Err(Refusal::new(
            Code::NoControlNode,
            format!("no control node answers for the accounts: {why}"),
        ))
    }
}
