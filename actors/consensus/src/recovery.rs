//! What a replica with an empty log may do: pure.
//!
//! A log is empty if the replica founds a new group, or if it has lost its disk. In the second case the replica has forgotten for whom it
//! voted and what it acknowledged. If it behaved like a founder, it could help a replica that lags to lead without entries that a majority
//! had once acknowledged. So a replica that may have forgotten does nothing until it has asked the others what they remember.
//!
//! If any other replica remembers anything, all of them have to answer: each vote and each acknowledgement of this replica had another one
//! as a partner. From the answers the replica knows the greatest vote, below which it follows no leader, and the last entry, without which
//! it gives no vote (compare the recovery of Viewstamped Replication, Liskov and Cowling 2012, section 4.3).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::id::ReplicaId;
use crate::types::{LogId, Vote};

/// What another replica answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Memory {
    /// The other replica's log of this group is empty. `young`: its node's whole log is new.
    Nothing { young: bool },
    /// The vote of the answering replica, and the end of its log. `unheard`: that replica leads, and the asking one has never taken an
    /// entry from it.
    Log {
        vote: Vote,
        last: Option<LogId>,
        unheard: bool,
    },
    /// The other replica is recovering itself.
    Recovering,
}

/// What this replica may do.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Recovery {
    /// Nothing yet: the replica is still asking the others.
    Asking,
    /// This replica follows leaders whose vote is no less than `floor`, and gives no vote until its log reaches `upto`.
    Learning { floor: Vote, upto: Option<LogId> },
    /// Everything: the replica has all that it ever had.
    Done,
}

/// A replica's knowledge of its group before it asks the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Premise {
    /// The group may be new, and a majority may found it.
    MayBeNew,
    /// The group may be new if all its members say so. A majority of new machines must not found it beside an old one that has its state.
    NewIfAllAgree,
    /// The replica has lost entries, so the group is not new, even if no other replica remembers anything.
    Old,
}

impl Premise {
    /// Decides as [`judge`] does, with this knowledge.
    pub(crate) fn judge(
        self,
        me: ReplicaId,
        voters: &BTreeSet<ReplicaId>,
        answers: &BTreeMap<ReplicaId, Memory>,
    ) -> Option<Recovery> {
        let mut answers = answers.clone();
        for memory in answers.values_mut() {
            match memory {
                Memory::Nothing { young } => *young &= self == Self::MayBeNew,
                Memory::Log { unheard, .. } => *unheard &= self != Self::Old,
                Memory::Recovering => {}
            }
        }
        let remembers = |voter: &ReplicaId| *voter != me && matches!(answers.get(voter), Some(Memory::Log { .. }));
        let is_needed_and_missing = self == Self::Old && !voters.iter().any(remembers);
        judge(me, voters, &answers).filter(|_| !is_needed_and_missing)
    }
}

/// Decides by the answers so far; none while more of them are needed.
pub(crate) fn judge(
    me: ReplicaId,
    voters: &BTreeSet<ReplicaId>,
    answers: &BTreeMap<ReplicaId, Memory>,
) -> Option<Recovery> {
    if !voters.contains(&me) {
        // The replica is no voter: it joins under an id that never had a vote.
        return Some(Recovery::Done);
    }
    let others = voters.iter().filter(|voter| **voter != me);
    let heard: Vec<&Memory> = others.clone().filter_map(|other| answers.get(other)).collect();
    let logs = heard.iter().filter_map(|memory| match memory {
        Memory::Log { vote, last, .. } => Some((*vote, *last)),
        Memory::Nothing { .. } | Memory::Recovering => None,
    });
    let all_answered = heard.len() == others.count() && !heard.contains(&&Memory::Recovering);
    // Votes of one term are ordered, too: by their candidates.
    let floor = logs
        .clone()
        .map(|(vote, _)| vote)
        .reduce(|a, b| if a >= b { a } else { b });
    // The group's first leader still leads, and this founder has missed its election. So it has forgotten nothing.
    let unheard = |memory: &&Memory| matches!(memory, Memory::Log { unheard: true, .. });
    let late = floor.is_some_and(|floor| floor.leader_id.term == 1) && heard.iter().any(unheard);
    match floor {
        Some(_) if all_answered && late => Some(Recovery::Done),
        Some(floor) if all_answered => Some(Recovery::Learning {
            floor,
            upto: logs.filter_map(|(_, last)| last).max(),
        }),
        Some(_) => None,
        None if all_answered => Some(Recovery::Done),
        None => {
            // All these logs are young, so this is a new cluster. (The other explanation is that a majority has lost its disks, which no
            // group survives.)
            let young = heard
                .iter()
                .filter(|memory| ***memory == Memory::Nothing { young: true });
            (young.count() + 1 > voters.len() / 2).then_some(Recovery::Done)
        }
    }
}

impl Recovery {
    /// May this replica take entries of a leader?
    pub(crate) fn follows(&self, leader: &Vote) -> bool {
        match self {
            Self::Asking => false,
            Self::Learning { floor, .. } => leader >= floor,
            Self::Done => true,
        }
    }

    /// Whether a recovery ends now that this replica's log is its leader's up to `matched`.
    pub(crate) fn learned(&self, matched: Option<LogId>) -> bool {
        matches!(self, Self::Learning { upto, .. } if matched >= *upto)
    }
}

#[cfg(test)]
#[path = "recovery_tests.rs"]
mod tests;
