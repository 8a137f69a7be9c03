//! The calls by which the node and its replicas take part in fair turns. They are no part of a release.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::sync::watch;

use super::{ASK_DEADLINE, Gpus};
use crate::LeaseId;
use crate::ledger::{Event, GpuLedger, Recalls};
use crate::message::Ledger;
use crate::turns::{Recall, TurnOptions};

/// The values that the handles share with each life of the ledger.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    pub(crate) rules: OnceLock<TurnOptions>,
    recalls: watch::Sender<Recalls>,
    is_contended: watch::Sender<bool>,
}

impl Turns {
    pub(crate) fn publish(&self, ledger: &GpuLedger) {
        let is_contended = ledger.has_leases() && ledger.line().requests > 0;
        self.is_contended
            .send_if_modified(|it| std::mem::replace(it, is_contended) != *it);
        self.recalls
            .send_if_modified(|it| std::mem::replace(it, ledger.recalls()) != *it);
    }
}

impl Gpus {
    /// Only the first call counts.
    #[doc(hidden)]
    pub fn set_rules(&self, rules: TurnOptions) {
        let rules = self.turns.rules.get_or_init(|| rules).clone();
        self.tell_ledger(Ledger::Note(Event::Rules(rules)));
    }

    /// Comes before each request of a user, because groups change.
    #[doc(hidden)]
    pub fn weigh(&self, user: &str, groups: impl FnOnce() -> Vec<String>) {
        if let Some(rules) = self.turns.rules.get().filter(|rules| !rules.weights.is_empty()) {
            let weight = groups().iter().filter_map(|group| rules.weights.get(group)).max();
            let (user, weight) = (user.to_owned(), weight.copied().unwrap_or(1));
            self.tell_ledger(Ledger::Note(Event::Weighs { user, weight }));
        }
    }

    /// Returns when a request waits while devices are lent.
    #[doc(hidden)]
    pub async fn contended(&self) {
        let _ = self.turns.is_contended.subscribe().wait_for(|it| *it).await;
    }

    /// Says how much GPU time each user has had on other hosts lately.
    #[doc(hidden)]
    pub fn note_elsewhere(&self, times: BTreeMap<String, Duration>) {
        self.tell_ledger(Ledger::Note(Event::Elsewhere(times)));
    }

    /// Says whether the holder would yield this lease at a save point.
    #[doc(hidden)]
    pub fn offer(&self, lease: LeaseId, is_offered: bool) {
        self.tell_ledger(Ledger::Note(Event::Offers { lease, is_offered }));
    }

    /// Returns when the ledger asks something else of a lease's holder than `known`.
    #[doc(hidden)]
    pub async fn recall(&self, lease: LeaseId, known: Recall) -> Recall {
        let of = |all: &Recalls| all.get(&lease).copied().unwrap_or_default();
        let mut watch = self.turns.recalls.subscribe();
        let all = watch.wait_for(|all| of(all) != known).await;
        of(&all.expect("invariant: this handle has the sender"))
    }

    /// Whether another holder had to leave for this lease.
    #[doc(hidden)]
    pub async fn is_won(&self, lease: LeaseId) -> bool {
        self.ask(ASK_DEADLINE, |reply| Ledger::IsWon { lease, reply })
            .await
            .unwrap_or(false)
    }

    /// The holder and the size of the request that keeps free devices from this holder's request.
    #[doc(hidden)]
    pub async fn kept_for(&self, holder: String) -> Option<(String, u32)> {
        self.ask(ASK_DEADLINE, |reply| Ledger::KeptFor { holder, reply })
            .await
            .ok()?
    }
}
