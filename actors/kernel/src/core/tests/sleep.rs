//! When a session sleeps, and when its replica offers to hibernate.

use nbos_protocol::CellSeq;
use nbos_protocol::internal::KernelRequest;

use super::solo::Solo;
use crate::core::{Action, Attendance, Event};

const SECOND: u64 = 1_000_000;

/// Lets time pass, and sends the ticks and alarms that a shell would. Tells whether the replica has offered to hibernate.
fn rest(kernel: &mut Solo, seconds: u64, attendance: Attendance) -> bool {
    let end = kernel.now + seconds * SECOND;
    kernel.others.clear();
    let next = |kernel: &Solo| {
        kernel
            .core
            .alarm(attendance)
            .into_iter()
            .chain(kernel.core.deadline())
            .min()
    };
    while let Some(at) = next(kernel).filter(|at| *at <= end) {
        kernel.now = kernel.now.max(at);
        let is_tick = kernel.core.deadline() == Some(at);
        kernel.step(if is_tick { Event::Tick } else { Event::Alarm(attendance) });
    }
    kernel.now = end;
    kernel.others.iter().any(|it| matches!(it, Action::OfferHibernation))
}

#[test]
fn a_session_sleeps_a_minute_after_its_last_cell_and_wakes_for_the_next() {
    let mut kernel = Solo::sleepy();
    kernel.has_run("a");
    rest(&mut kernel, 40, Attendance::Clients);
    kernel.has_run("b");
    let idle_since = kernel.now;
    rest(&mut kernel, 59, Attendance::Clients);
    assert!(kernel.orders.is_empty(), "the second cell has put the sleep off");
    assert_eq!(kernel.core.deadline(), None, "an idle replica has no ticks");
    rest(&mut kernel, 1, Attendance::Clients);
    assert!(!kernel.core.process.rests(), "a last pass comes first");
    kernel.passes();
    let is_note = |it: &Action| matches!(it, Action::FellAsleep { since, cells: CellSeq(2) } if *since == idle_since);
    assert!(kernel.core.process.rests() && kernel.others.iter().any(is_note));
    kernel.submit("c", 0);
    assert!(kernel.others.iter().any(|it| matches!(it, Action::Woke)));
}

#[test]
fn a_session_does_not_sleep_under_a_long_cell() {
    let mut kernel = Solo::sleepy();
    kernel.runs("a");
    kernel.wait(130);
    kernel.ends("a");
    kernel.says_state("a", "idle");
    kernel.commit();
    rest(&mut kernel, 59, Attendance::None);
    assert!(kernel.orders.is_empty(), "{:?}", kernel.orders);
}

#[test]
fn a_sleeping_replica_hibernates_only_when_it_is_left_alone() {
    let mut kernel = Solo::sleepy();
    kernel.has_run("a");
    assert!(!rest(&mut kernel, 60, Attendance::None), "it is awake");
    kernel.passes();
    assert_eq!(kernel.core.alarm(Attendance::Clients), None);
    assert!(!rest(&mut kernel, 10, Attendance::Traffic));
    kernel.ask(KernelRequest::Cells { since: None });
    assert!(!rest(&mut kernel, 4, Attendance::None), "a page may be open");
    assert!(rest(&mut kernel, 3, Attendance::None));
    assert!(rest(&mut kernel, 2, Attendance::None), "the offer is repeated");
    kernel.ask(KernelRequest::Cells { since: None });
    assert!(
        !kernel.core.may_hibernate(Attendance::None),
        "a request has overtaken it"
    );
}
