use openraft::vote::{RaftLeaderId, RaftVote};

use super::*;
use crate::types::Types;

type LeaderId = openraft::alias::LeaderIdOf<Types>;

fn vote(term: u64, of: u64) -> Vote {
    Vote::from_leader_id(LeaderId::new(term, of), true)
}

fn last(term: u64, index: u64) -> Option<LogId> {
    Some(LogId::new(LeaderId::new(term, 1).to_committed(), index))
}

fn log(term: u64, index: u64) -> Memory {
    Memory::Log {
        vote: vote(term, 1),
        last: last(term, index),
        unheard: false,
    }
}

fn judged(answers: &[(u64, Memory)]) -> Option<Recovery> {
    let answers = answers.iter().map(|(id, memory)| (ReplicaId(*id), memory.clone()));
    judge(ReplicaId(1), &[1, 2, 3].map(ReplicaId).into(), &answers.collect())
}

const OLD: Memory = Memory::Nothing { young: false };
const YOUNG: Memory = Memory::Nothing { young: true };

#[test]
fn the_founders_of_a_new_cluster_need_a_majority_alone() {
    assert_eq!(judged(&[]), None);
    assert_eq!(judged(&[(2, YOUNG)]), Some(Recovery::Done));
}

#[test]
fn beside_an_old_log_all_others_have_to_say_that_there_was_nothing() {
    assert_eq!(judged(&[(2, OLD)]), None, "the third may know more");
    assert_eq!(judged(&[(2, OLD), (3, OLD)]), Some(Recovery::Done));
    assert_eq!(judged(&[(2, OLD), (3, Memory::Recovering)]), None);
}

#[test]
fn what_one_replica_remembers_counts_once_all_have_answered() {
    assert_eq!(judged(&[(2, log(4, 9))]), None);
    assert_eq!(judged(&[(2, log(4, 9)), (3, Memory::Recovering)]), None);
    let learning = Recovery::Learning {
        floor: vote(5, 1),
        upto: last(5, 2),
    };
    assert_eq!(judged(&[(2, log(4, 9)), (3, log(5, 2))]), Some(learning.clone()));
    assert!(!learning.follows(&vote(4, 3)) && learning.follows(&vote(5, 1)) && learning.follows(&vote(6, 2)));
    assert!(!learning.learned(last(4, 9)) && !learning.learned(None));
    assert!(learning.learned(last(5, 2)) && learning.learned(last(6, 1)));
}

#[test]
fn a_founder_that_missed_only_the_first_leader_has_nothing_to_recover() {
    let leader = |term| Memory::Log {
        vote: vote(term, 2),
        last: last(term, 5),
        unheard: true,
    };
    assert_eq!(judged(&[(2, leader(1))]), None, "the third may have led since");
    assert_eq!(judged(&[(2, leader(1)), (3, log(1, 5))]), Some(Recovery::Done));
    assert_ne!(judged(&[(2, leader(1)), (3, log(2, 5))]), Some(Recovery::Done));
    assert_ne!(judged(&[(2, leader(2)), (3, log(1, 5))]), Some(Recovery::Done));
}

#[test]
fn a_newcomer_that_never_voted_has_nothing_to_recover() {
    let voters = [2, 3, 4].map(ReplicaId).into();
    assert_eq!(judge(ReplicaId(1), &voters, &BTreeMap::new()), Some(Recovery::Done));
}

fn judged_with(premise: Premise, voters: &[u64], answers: &[(u64, Memory)]) -> Option<Recovery> {
    let answers = answers.iter().map(|(id, memory)| (ReplicaId(*id), memory.clone()));
    let voters = voters.iter().copied().map(ReplicaId).collect();
    premise.judge(ReplicaId(1), &voters, &answers.collect())
}

#[test]
fn control_nodes_found_a_cluster_only_all_together() {
    let judged = |voters, answers| judged_with(Premise::NewIfAllAgree, voters, answers);
    assert_eq!(judged(&[1, 2, 3], &[(2, YOUNG)]), None);
    assert_eq!(judged(&[1, 2, 3], &[(2, YOUNG), (3, OLD)]), Some(Recovery::Done));
    assert_eq!(judged(&[1], &[]), Some(Recovery::Done));
}

#[test]
fn a_replica_that_has_lost_entries_never_begins_empty() {
    assert_eq!(judged_with(Premise::Old, &[1], &[]), None);
    assert_eq!(judged_with(Premise::Old, &[1, 2, 3], &[(2, YOUNG), (3, YOUNG)]), None);
    let first_leader = Memory::Log {
        vote: vote(1, 2),
        last: last(1, 5),
        unheard: true,
    };
    let verdict = judged_with(Premise::Old, &[1, 2, 3], &[(2, first_leader), (3, OLD)]);
    assert!(matches!(verdict, Some(Recovery::Learning { upto, .. }) if upto == last(1, 5)));
}
