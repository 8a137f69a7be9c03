//! Compares what a leader says with what a replica has stored: pure.
//!
//! Raft assumes that a disk keeps what was synced. A node that was restored from a copy breaks that in two ways. Its log may lack entries
//! that it had confirmed. Or the other nodes were restored from older copies and have gone on from there, so that this replica has applied
//! entries that its group does not have. openraft would take its leader's entries for the same ones, because their indexes are committed.

use openraft::raft::AppendEntriesRequest;

use crate::types::{LogId, Types, Vote};

/// The claims that a request makes about its sender's log.
#[derive(Debug)]
pub(crate) struct Claims {
    pub(crate) vote: Vote,
    /// Entries of the sender's log.
    entries: Vec<LogId>,
    committed: Option<LogId>,
    /// `committed` is the last entry that the sender knows to be committed, not only one of them.
    is_newest: bool,
    /// The last entry that the receiver has confirmed to the sender.
    confirmed: Option<LogId>,
}

/// A replica's stored vote and log, against which a request's claims are checked.
pub(crate) struct Stored<F> {
    pub(crate) vote: Option<Vote>,
    /// The last entry of the log or of the snapshot.
    pub(crate) last: Option<LogId>,
    pub(crate) committed: Option<LogId>,
    /// The last entry that was committed when the replica started. No request that is still on its way is older.
    pub(crate) began_with: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// The entry at an index, while the log has it.
    pub(crate) at: F,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Agrees,
    /// This replica lacks an entry that it had confirmed.
    WentBack,
    /// The sender's log contradicts what this replica has committed, and a majority follows the sender.
    Forked,
    /// The sender's log contradicts what this replica has committed, and the sender has not shown a majority for it.
    Contradicts,
}

impl Claims {
    pub(crate) fn of_append(request: &AppendEntriesRequest<Types>, confirmed: Option<LogId>) -> Self {
        let entries = request.entries.iter().map(|entry| entry.log_id);
        Self {
            vote: request.vote,
            entries: entries.chain(request.prev_log_id).collect(),
            committed: request.leader_commit,
            is_newest: true,
            confirmed,
        }
    }

    pub(crate) fn of_snapshot(vote: Vote, last: Option<LogId>) -> Self {
        Self {
            vote,
            entries: Vec::new(),
            committed: last,
            is_newest: false,
            confirmed: None,
        }
    }
}

impl<F: Fn(u64) -> Option<LogId>> Stored<F> {
    pub(crate) fn compare(&self, claims: &Claims) -> Finding {
        // The entries of a deposed leader may have been replaced since, but what it has committed is committed for ever.
        let is_current = self.vote.is_none_or(|vote| claims.vote >= vote);
        let entries = claims.entries.iter().filter(|_| is_current);
        let leader = openraft::vote::RaftLeaderId::to_committed(&claims.vote.leader_id);
        // Restored nodes may elect a replica once more in the same term. Its entries then have the ids of others, but it has committed less.
        let is_elected_again = claims.committed.zip(self.began_with).is_some_and(|(now, then)| {
            is_current && claims.is_newest && now.leader_id == leader && then.leader_id == leader && now < then
        });
        if is_elected_again || entries.chain(&claims.committed).any(|id| self.contradicts(id)) {
            match claims.committed {
                Some(committed) if committed.leader_id == leader => Finding::Forked,
                _ => Finding::Contradicts,
            }
        } else if is_current && self.last < claims.confirmed {
            Finding::WentBack
        } else {
            Finding::Agrees
        }
    }

    /// Whether no log can have both this entry and the entries that are committed here. Along a log, leaders never go down.
    fn contradicts(&self, id: &LogId) -> bool {
        // The mark of what is committed counts only together with the entry that it names.
        let committed = self.committed.filter(|mark| (self.at)(mark.index) == Some(*mark));
        let Some(committed) = committed.max(self.purged) else {
            return false;
        };
        if id.index > committed.index {
            return id.leader_id < committed.leader_id;
        }
        match ((self.at)(id.index), self.purged) {
            (Some(here), _) => here != *id,
            (None, Some(purged)) if id.index == purged.index => *id != purged,
            (None, Some(purged)) => id.index < purged.index && id.leader_id > purged.leader_id,
            (None, None) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;
    use proptest::prelude::*;

    use super::*;

    fn vote(term: u64) -> Vote {
        Vote::new_committed(term, 1)
    }

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(vote(term).leader_id.to_committed(), index)
    }

    /// A log with entries of these terms.
    fn log(terms: &[u64]) -> Vec<LogId> {
        terms.iter().zip(0..).map(|(term, index)| id(*term, index)).collect()
    }

    fn compare(log: &[LogId], (committed, purged): (usize, Option<usize>), term: u64, claims: &Claims) -> Finding {
        let kept = |index: u64| {
            log.get(index as usize)
                .filter(|_| Some(index as usize) > purged)
                .copied()
        };
        let stored = Stored {
            vote: Some(vote(term)),
            last: log.last().copied(),
            committed: Some(log[committed]),
            began_with: Some(log[committed]),
            purged: purged.map(|at| log[at]),
            at: kept,
        };
        stored.compare(claims)
    }

    fn claims(term: u64, entries: &[LogId], committed: LogId) -> Claims {
        Claims {
            vote: vote(term),
            entries: entries.to_vec(),
            committed: Some(committed),
            is_newest: true,
            confirmed: None,
        }
    }

    #[test]
    fn a_replica_that_lacks_what_it_confirmed_went_back() {
        let confirmed = |term, index| Claims {
            confirmed: Some(id(1, index)),
            ..claims(term, &[], id(1, 0))
        };
        let here = log(&[1, 1, 1]);
        assert_eq!(compare(&here, (1, None), 2, &confirmed(2, 3)), Finding::WentBack);
        assert_eq!(compare(&here, (1, None), 2, &confirmed(2, 2)), Finding::Agrees);
        // A later leader may have cut off what a deposed one had sent.
        assert_eq!(compare(&here, (1, None), 2, &confirmed(1, 3)), Finding::Agrees);
    }

    #[test]
    fn a_replica_yields_only_to_another_history_that_has_a_majority() {
        let here = log(&[1, 1, 1, 3, 3]);
        for purged in [None, Some(1), Some(2)] {
            let found = |claims| compare(&here, (4, purged), 3, &claims);
            assert_eq!(found(claims(4, &[id(4, 2)], id(4, 2))), Finding::Forked);
            assert_eq!(found(claims(4, &[id(4, 2)], id(4, 9))), Finding::Forked);
            assert_eq!(found(claims(4, &[id(4, 2)], id(1, 1))), Finding::Contradicts);
            assert_eq!(found(claims(3, &[], id(3, 3))), Finding::Forked);
            assert_eq!(found(claims(3, &[], id(3, 4))), Finding::Agrees);
            // The other history may have lower terms than this one.
            assert_eq!(found(claims(2, &[], id(2, 2))), Finding::Forked);
            assert_eq!(found(claims(2, &[], id(2, 9))), Finding::Forked);
            assert_eq!(found(claims(2, &[id(2, 2)], id(1, 1))), Finding::Agrees);
        }
        assert_eq!(
            compare(&here, (4, Some(4)), 3, &claims(4, &[], id(4, 2))),
            Finding::Forked
        );
    }

    proptest! {
        /// Two logs share what is committed, and each has an end of its own.
        #[test]
        fn logs_of_one_history_agree(
            steps in prop::collection::vec(0..2_u64, 1..12),
            ends in (0..4_usize, 0..4_usize),
            marks in any::<[prop::sample::Index; 3]>(),
            is_purged in any::<bool>(),
        ) {
            let shared: Vec<u64> = steps.iter().scan(1, |term, step| { *term += step; Some(*term) }).collect();
            let term = shared[shared.len() - 1];
            let here = log(&[shared.clone(), vec![term + 1; ends.0]].concat());
            let there = log(&[shared.clone(), vec![term + 2; ends.1]].concat());
            let committed = marks[0].index(shared.len());
            let purged = is_purged.then(|| marks[1].index(committed + 1));
            let claims = claims(term + 2, &there, there[marks[2].index(there.len())]);
            prop_assert_eq!(compare(&here, (committed, purged), term + 1, &claims), Finding::Agrees);
        }
    }
}
