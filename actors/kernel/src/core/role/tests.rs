//! Who acts for a kernel, and how a role is handed over, without a session or a process.

use std::collections::BTreeMap;

use nbos_mesh::NodeName;
use nbos_protocol::internal::KernelReply;
use nbos_protocol::{Epoch, Member, Membership, Replacement, Version};

use super::handovers::{Obstacle, Predecessor};
use super::{Acting, Handovers, Members, Restarts, Take, Wanted};
use crate::core::event::Liveness;
use crate::core::{Action, Micros, Step, Ticket};
use crate::state::{Command, Executor, ExecutorChanged, KernelState};

fn executor(replica: u64) -> Executor {
    Executor {
        replica,
        incarnation: 1,
        life: 1,
    }
}

/// The replica with this number of three, which live on h1, h2 and h3.
fn members(me: u64) -> Members {
    let members = (1..=3).map(|replica| Member {
        replica,
        host: NodeName::from(format!("h{replica}").as_str()),
    });
    let membership = Membership {
        members: members.collect(),
        change: None,
    };
    let host = NodeName::from(format!("h{me}").as_str());
    let mut members = Members::new(executor(me), host, membership);
    members.set_liveness(up(&["h1", "h2", "h3"]));
    members
}

fn up(hosts: &[&str]) -> BTreeMap<NodeName, Liveness> {
    let up = Liveness::Up { incarnation: 1 };
    hosts.iter().map(|host| (NodeName::from(*host), up)).collect()
}

/// A session whose executor is this replica.
fn led_by(replica: u64) -> KernelState {
    let mut state = KernelState::default();
    state.apply(&Command::ExecutorChanged(ExecutorChanged {
        epoch: Epoch(1),
        executor: executor(replica),
        cell: None,
    }));
    state
}

fn there(host: &str) -> Acting {
    Acting::There(NodeName::from(host))
}

#[test]
fn the_first_replica_that_is_up_acts_before_the_first_cell() {
    let new = KernelState::default();
    assert_eq!(members(1).acting(&new), Acting::Here);
    let mut second = members(2);
    assert_eq!(second.acting(&new), there("h1"));
    second.set_liveness(up(&["h3"]));
    assert_eq!(second.acting(&new), Acting::Here);
}

#[test]
fn a_lost_executor_is_replaced_by_one_of_the_others_even_when_its_host_is_back() {
    let state = led_by(1);
    let mut second = members(2);
    assert_eq!(second.acting(&state), there("h1"));
    second.set_liveness(up(&["h3"]));
    assert_eq!(second.acting(&state), Acting::Vacant);
    let mut back = up(&["h3"]);
    back.insert(NodeName::from("h1"), Liveness::Up { incarnation: 2 });
    second.set_liveness(back);
    assert_eq!(second.acting(&state), Acting::Vacant);
}

#[test]
fn a_replica_that_leaves_takes_no_role() {
    let mut second = members(2);
    assert!(second.refuse_leaving().is_none());
    let mut membership = Membership {
        members: Vec::new(),
        change: None,
    };
    membership.change = Some(Replacement { leaving: 2, staying: 1 });
    second.set(membership);
    assert!(second.refuse_leaving().is_some());
    assert_eq!(second.others().count(), 0);
}

/// The executor on h1, whose session has version 3.
fn predecessor() -> Predecessor {
    Predecessor {
        epoch: Epoch(1),
        host: NodeName::from("h1"),
        version: Version(3),
        patience: 2_000_000,
    }
}

/// The numbers of the questions to the old executor in this step.
fn asked(step: &mut Step) -> Vec<u64> {
    let questions = step.end().into_iter().filter_map(|action| match action {
        Action::AskScrub { asked, .. } => Some(asked),
        _ => None,
    });
    questions.collect()
}

fn at(now: Micros) -> Step {
    let mut step = Step::default();
    step.begin(now);
    step
}

#[test]
fn a_hand_over_waits_for_the_old_executors_pass() {
    let mut handovers = Handovers::default();
    let mut step = at(0);
    handovers.ask(Ticket(1), Wanted::Role, 0);
    assert!(!handovers.has_passed(predecessor(), &mut step));
    assert!(!handovers.has_passed(predecessor(), &mut step));
    assert_eq!(asked(&mut step), [1], "once");
    handovers.pass_answered(1, Some(Version(2)), 0);
    assert!(!handovers.has_passed(predecessor(), &mut step), "a cell ended since");
    assert_eq!(asked(&mut step), [2]);
    handovers.pass_answered(2, Some(Version(3)), 0);
    assert!(handovers.has_passed(predecessor(), &mut step));
    // Before this replica takes the role, another one has: its process is to make a pass of its own.
    let another = Predecessor {
        epoch: Epoch(2),
        ..predecessor()
    };
    assert!(!handovers.has_passed(another, &mut step));
    assert_eq!(asked(&mut step), [3]);
}

#[test]
fn a_hand_over_waits_for_a_pass_however_long_it_takes() {
    let mut handovers = Handovers::default();
    handovers.ask(Ticket(1), Wanted::Role, 0);
    assert!(!handovers.has_passed(predecessor(), &mut at(0)));
    handovers.pass_answered(1, None, 2_000_000);
    let mut step = at(22_000_000);
    assert!(!handovers.has_passed(predecessor(), &mut step));
    assert_eq!(asked(&mut step), [2], "the old executor is asked again");
}

#[test]
fn a_request_that_waits_too_long_is_refused() {
    let mut handovers = Handovers::default();
    handovers.ask(Ticket(1), Wanted::Role, 0);
    handovers.settle_late(true, Obstacle::Cell, &mut at(29_000_000));
    assert!(handovers.are_waiting());
    let mut step = at(30_000_000);
    handovers.settle_late(true, Obstacle::Cell, &mut step);
    let answers = step.end();
    assert!(
        matches!(
            answers[..],
            [Action::Answer {
                ticket: Ticket(1),
                reply: KernelReply::Refused(_)
            }]
        ),
        "{answers:?}"
    );
}

#[test]
fn the_role_is_taken_for_the_cell_that_needs_it() {
    let mut handovers = Handovers::default();
    handovers.ask(Ticket(1), Wanted::Role, 0);
    let msg_id = "a".to_owned();
    handovers.ask(Ticket(2), Wanted::PinnedCell { msg_id }, 0);
    let take = handovers.take();
    assert!(
        matches!(&take, Take::Role { cell: Some(cell) } if cell == "a"),
        "{take:?}"
    );
}

#[test]
fn a_restart_is_due_until_the_log_has_it() {
    let mut restarts = Restarts::default();
    restarts.ask(Ticket(1), 7);
    assert_eq!((restarts.are_due(), restarts.due_since()), (true, Some(7)));
    restarts.applied();
    assert_eq!((restarts.are_due(), restarts.due_since()), (false, None));
    let mut step = Step::default();
    restarts.settle(&KernelReply::Done, &mut step);
    assert_eq!((restarts.are_waiting(), step.end().len()), (false, 1));
}
