//! How a group begins.
//!
//! Every founder writes the same first entry, the members, before its openraft starts. So each founder knows the whole group, even if the
//! others start later. The founder with the lowest id campaigns once, as soon as it knows that a majority has started: it asks the others,
//! and they tell it.
//!
//! openraft's own `initialize` makes every caller a candidate at once. Three candidates take several rounds of votes to agree, and the
//! kernel's first cell waits for that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use nbos_mesh::{NodeName, codec};
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use tokio::time::Instant;

use crate::campaigns::Campaigns;
use crate::error::Error;
use crate::group::Group;
use crate::id::ReplicaId;
use crate::replica::{Metrics, Raft, Replica};
use crate::types::{Entry, Home, LogId, Membership, Types};
use crate::wal::Store;
use crate::wire::{Ask, RpcEnvelope};

/// The author of the first entry, in term 0. No replica has this id, so all founders write the same bytes.
pub(crate) const NO_REPLICA: u64 = 0;
/// Pause before the first founder asks again a founder that had not started.
const LOOK_AGAIN: Duration = Duration::from_millis(60);

/// Whether this start of the replica wrote the first entry of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    Newborn,
    Grown,
}

/// Writes the members to an empty log, and waits until they are durable. A log with entries stays as it is.
pub(crate) async fn begin(mut store: Store, founders: &BTreeMap<ReplicaId, NodeName>) -> Result<Age, String> {
    let failed = |error: std::io::Error| error.to_string();
    let state = store.get_log_state().await.map_err(failed)?;
    if state.last_log_id.is_some() {
        return Ok(Age::Grown);
    }
    let voters: BTreeSet<u64> = founders.keys().map(|id| id.0).collect();
    let nodes = founders.iter().map(|(id, node)| (id.0, Home(node.to_string())));
    let members =
        Membership::new(vec![voters], nodes.collect::<BTreeMap<_, _>>()).map_err(|error| error.to_string())?;
    let leader = openraft::alias::LeaderIdOf::<Types>::new(0, NO_REPLICA);
    let entry = Entry {
        log_id: LogId::new(leader.to_committed(), 0),
        payload: EntryPayload::Membership(members),
    };
    let (flushed, done) = Types::oneshot();
    store
        .append([entry], IOFlushed::signal(flushed))
        .await
        .map_err(failed)?;
    match done.await {
        Ok(outcome) => outcome.map(|()| Age::Newborn).map_err(failed),
        Err(_) => Err("the log ended".to_owned()),
    }
}

/// Gives a new group its first leader without waiting for an election timeout.
pub(crate) async fn assemble(group: Group, founders: BTreeMap<ReplicaId, NodeName>) {
    let Some((first, node)) = founders.first_key_value().map(|(id, node)| (*id, node.clone())) else {
        return;
    };
    let me = group.replica();
    let others: Vec<_> = founders.into_iter().filter(|(id, _)| *id != me).collect();
    let replica = &group.replica;
    let gathered = async {
        replica.past.whole().await;
        if first != me {
            replica.introduce(first, &node).await;
            return Ok(());
        }
        replica.meet(&replica.raft()?, me).await?;
        let asked = others.iter().map(|(id, node)| replica.look_for(*id, node));
        try_join_all(asked).await.map(|_| ())
    };
    let mut running = replica.raft.subscribe();
    tokio::select! {
        outcome = gathered => if let Err(error) = outcome {
            tracing::info!(%error, group = %group.id(), "a new group has yet to elect a leader");
        },
        // A replica that stops must release its log at once, because its next start opens the log again.
        _ = running.wait_for(Option::is_none) => {}
    }
}

impl Replica {
    /// Tells another founder that this one has started. True when the other one has started too.
    async fn introduce(&self, founder: ReplicaId, node: &NodeName) -> bool {
        let envelope = RpcEnvelope {
            group: self.group().clone(),
            to: founder,
            from: self.me(),
            ask: Ask::Here,
        };
        let Ok(body) = codec::encode(&envelope) else {
            return false;
        };
        let answer = self.transport.call(node, body, self.options.election_min).await;
        if let Err(error) = &answer {
            tracing::debug!(group = %self.group(), %founder, %error, "the founder was not there yet");
        }
        answer.is_ok()
    }

    /// Asks another founder whether it has started, until it has, or until elections begin by themselves.
    async fn look_for(&self, founder: ReplicaId, node: &NodeName) -> Result<(), Error> {
        let deadline = Instant::now() + self.options.election_min;
        while Instant::now() < deadline {
            let raft = self.raft()?;
            if raft.metrics().borrow_watched().current_term > 0 {
                break;
            }
            if self.introduce(founder, node).await {
                return self.meet(&raft, founder).await;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Ok(())
    }

    /// Notes that a founder has started. The first founder campaigns when this makes a majority, and only then: a second campaign while the
    /// votes of the first are on their way would begin another term.
    pub(crate) async fn meet(&self, raft: &Raft, founder: ReplicaId) -> Result<(), Error> {
        self.check_vote().await?;
        // openraft publishes the members a moment after it has started.
        let deadline = Instant::now() + self.options.election_min;
        let known = |metrics: &Metrics| metrics.membership_config.voter_ids().next().is_some();
        self.wait_for(raft, deadline, known).await?;
        let (term, voters) = {
            let metrics = raft.metrics();
            let now = metrics.borrow_watched();
            let voters: BTreeSet<u64> = now.membership_config.voter_ids().collect();
            (now.current_term, voters)
        };
        if term > 0 || voters.first() != Some(&self.me().0) || !voters.contains(&founder.0) {
            return Ok(());
        }
        let complete = {
            let mut here = self.here.lock();
            here.insert(founder) && here.len() == voters.len() / 2 + 1
        };
        if complete {
            // An earlier command may have made this replica campaign in vain; its pauses do not count any more.
            *self.campaigns.lock() = Campaigns::default();
            self.campaign(raft).await?;
        }
        Ok(())
    }
}
