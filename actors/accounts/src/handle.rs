//! Asks the control nodes about the accounts.

use nbos_consensus::service::{Client, Handler};
use nbos_mesh::Mesh;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::usage::UsageRecord;
use nbos_protocol::users::Limit;
use nbos_protocol::{NodeName, Refusal};
use serde::de::DeserializeOwned;

use crate::accountant::{AccountsRequest, Arguments};
use crate::book::{Booking, Verdict};
use crate::sums::{Detail, Selection, SumKey, Total};

/// Cheap clone. Every call fails with `NB0601` when no control node answers.
#[derive(Clone)]
pub struct Accounts(pub(crate) Client);

impl Accounts {
    pub fn new(mesh: Mesh, control: Vec<NodeName>) -> Self {
        Self(Client::new(mesh, Arguments::PATH, control))
    }

    /// The sums of the selected leases, with the time in which the GPUs rested.
    pub async fn totals(&self, selection: Selection, detail: Detail) -> Result<Vec<(SumKey, Total)>, Refusal> {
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

    pub(crate) async fn ask<A: DeserializeOwned>(&self, request: &AccountsRequest) -> Result<A, Refusal> {
        let unanswered = |why| format!("no control node answers for the accounts: {why}");
        let answer = self.0.ask(request).await;
        answer.map_err(|why| ErrorCode::NoControlNode.refusal(unanswered(why)))
    }
}
