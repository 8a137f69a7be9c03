//! A parked replica of a group that expects no work ends its openraft, which takes some 150 KB, and starts it again with the next request.
//!
//! To Raft this is a replica that stops and starts from its log, so the members need not agree on it.

use std::time::Duration;

use tokio::sync::watch;

use crate::error::Error;
use crate::replica::{Raft, Replica};

/// Such a group is parked after this time without a command, and a replica is dormant as much later.
pub(crate) const SOON: Duration = Duration::from_secs(1);

/// openraft starts in milliseconds.
const RISES_WITHIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Dormancy {
    /// The group's user expects no work for a long time.
    pub(crate) allowed: watch::Sender<bool>,
    /// The actor sets it; a request clears it, and the actor then starts openraft.
    pub(crate) is_dormant: watch::Sender<bool>,
}

impl Replica {
    /// The running openraft, which is started if the replica is dormant.
    pub(crate) async fn roused(&self) -> Result<Raft, Error> {
        if self.dormancy.is_dormant.send_if_modified(std::mem::take) {
            let _ = tokio::time::timeout(RISES_WITHIN, self.raft.subscribe().wait_for(Option::is_some)).await;
        }
        self.raft()
    }

    pub(crate) fn may_lie_dormant(&self) -> bool {
        *self.dormancy.allowed.borrow() && self.parking.lock().is_parked() && self.past.is_whole()
    }

    /// Returns a moment after that may have become true: a leader that another member has refused wakes its followers again.
    pub(crate) async fn drowsy(&self) {
        // The waits cannot fail, because this value holds the senders.
        let _ = self.dormancy.allowed.subscribe().wait_for(|allowed| *allowed).await;
        let _ = self.status.subscribe().wait_for(|status| status.parked).await;
        tokio::time::sleep(SOON).await;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::{Cluster, Journal, LONG, leader, name, options};
    use crate::{Group, GroupOptions, Rest};

    /// The replicas of these bits lie dormant, and the others are parked.
    async fn rest(replicas: &[(Group, Journal)], bits: usize) {
        let is_meant = |at: usize| bits >> at & 1 == 1;
        (0..3).for_each(|at| replicas[at].0.allow_dormancy(is_meant(at)));
        let resting = async {
            while (0..3).any(|at| replicas[at].0.is_dormant() != is_meant(at)) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(LONG, resting).await.unwrap();
    }

    async fn all_have(replicas: &[(Group, Journal)], commands: &[Bytes]) {
        for (group, journal) in replicas {
            group.linearize(LONG).await.unwrap();
            let mut applied = journal.commands();
            // A command whose leader changed may be in the log twice.
            applied.dedup();
            assert_eq!(applied, commands);
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn any_replica_rouses_any_set_of_dormant_ones_also_when_their_leader_is_lost() {
        let mut cluster = Cluster::start(3).await;
        let options = GroupOptions {
            rest: Rest::After(SOON),
            ..options()
        };
        let commands = ["0", "1", "2", "3"].map(Bytes::from);
        let run = async |bits: usize| {
            let replicas = cluster.group(&format!("g{bits}"), options).await;
            for asked in 0..3 {
                rest(&replicas, bits).await;
                replicas[asked].0.propose(commands[asked].clone(), LONG).await.unwrap();
                all_have(&replicas, &commands[..=asked]).await;
            }
            replicas
        };
        let mut replicas = futures_util::future::join_all((1..8).map(run)).await.pop().unwrap();
        rest(&replicas, 7).await;
        let lost = leader(&replicas).await;
        replicas.remove(lost);
        let lost = lost as u64 + 1;
        cluster.kill(lost).await;
        cluster.groups(lost % 3 + 1).node_ended(&name(lost));
        replicas[0].0.propose(commands[3].clone(), LONG).await.unwrap();
        all_have(&replicas, &commands).await;
    }
}
