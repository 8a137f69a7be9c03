//! What becomes of requests when the log takes nothing, because most of the kernel's hosts are gone.

use std::sync::Arc;

use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_python::internal::ProcessEvent;

use super::solo::Solo;
use crate::core::Liveness;
use crate::state::Command;

/// Gateways give up after a minute.
const MINUTE: u64 = 60;

#[test]
fn a_cell_that_cannot_start_is_given_up_and_never_runs_later() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.heard();
    kernel.peers(Liveness::Down);
    assert!(matches!(kernel.submit("b", 0), Some(KernelReply::Accepted)));
    kernel.wait(MINUTE / 2);
    kernel.submit("c", 0);
    assert_eq!(kernel.heard(), [""; 0], "the hosts may come back");
    kernel.wait(MINUTE / 2);
    assert_eq!(
        kernel.heard(),
        [
            "busy b",
            "error b",
            "execute_reply b",
            "idle b",
            "busy c",
            "execute_reply c",
            "idle c"
        ],
        "the cell behind it was sent in the belief that it would run"
    );
    let error = String::from_utf8_lossy(&kernel.messages[kernel.messages.len() - 6].content).into_owned();
    assert!(
        error.contains("KernelUnreachable") && error.contains(ErrorCode::KernelUnreachable.as_str()),
        "{error}"
    );

    // What was proposed reaches the log after all, several times.
    let start = Arc::clone(&kernel.proposed[0]);
    assert!(matches!(*start, Command::CellStarted(_)), "{start:?}");
    kernel.proposed.push(start);
    kernel.peers(Liveness::Up { incarnation: 2 });
    kernel.orders.clear();
    kernel.commit();
    assert_eq!(kernel.ran(), [""; 0], "its client was told that it would not run");
    assert_eq!(kernel.heard(), [""; 0]);
    kernel.runs("d");
}

#[test]
fn a_cell_goes_on_when_the_hosts_are_back_in_time() {
    let mut kernel = Solo::new();
    kernel.submit("a", 0);
    kernel.wait(MINUTE / 2);
    kernel.commit();
    kernel.python_starts();
    assert_eq!(kernel.ran(), ["a"]);
}

#[test]
fn a_cell_that_was_cut_without_a_majority_says_so_once() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.heard();
    let why = "killed".to_owned();
    kernel.child(ProcessEvent::Exited { why });
    kernel.wait(MINUTE);
    assert_eq!(kernel.heard(), ["error a", "execute_reply a", "idle a"]);
    kernel.submit("b", 0);
    kernel.commit();
    let later = kernel.heard();
    assert!(!later.iter().any(|heard| heard.contains("execute_reply")), "{later:?}");
}

#[test]
fn a_cell_whose_result_may_still_be_kept_is_not_reported_as_failed() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.ends("a");
    kernel.says_state("a", "idle");
    kernel.heard();
    kernel.wait(2 * MINUTE);
    assert_eq!(kernel.heard(), ["stream a"], "one line that says what it waits for");
    kernel.commit();
    assert_eq!(kernel.heard(), ["execute_reply a", "idle a"]);
}

/// Its events would carry an epoch that gateways drop: it must not take what it cannot answer for.
#[test]
fn a_standby_that_cannot_take_over_takes_no_cells() {
    let mut kernel = Solo::new();
    kernel.role_goes_to(2);
    kernel.python_starts();
    assert!(matches!(kernel.submit("a", 0), Some(KernelReply::Redirect { .. })));
    kernel.peers(Liveness::Down);
    assert!(matches!(kernel.submit("a", 0), Some(KernelReply::Accepted)), "it tries");
    kernel.wait(MINUTE / 6);
    assert!(
        matches!(kernel.submit("a", 0), Some(KernelReply::Busy)),
        "again, as gateways do"
    );
    kernel.wait(MINUTE);
    kernel.peers(Liveness::Up { incarnation: 2 });
    kernel.commit();
    assert_eq!(kernel.ran(), [""; 0], "its gateway has given it up");
    kernel.runs("b");
}

#[test]
fn a_restart_that_failed_does_not_empty_the_session_later() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.peers(Liveness::Down);
    kernel.ask(KernelRequest::Restart);
    kernel.wait(MINUTE);
    kernel.peers(Liveness::Up { incarnation: 2 });
    kernel.wait(1);
    kernel.commit();
    assert_eq!(kernel.core.state().generation(), 0);
    kernel.runs("b");
}

#[test]
fn a_restart_that_waits_follows_the_executor_and_does_not_come_back() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.peers(Liveness::Down);
    kernel.ask(KernelRequest::Restart);
    kernel.role_goes_to(2);
    kernel.peers(Liveness::Up { incarnation: 1 });
    assert!(matches!(kernel.answers.last(), Some(KernelReply::Redirect { .. })));
    kernel.commit();
    kernel.role_goes_to(1);
    kernel.commit();
    assert_eq!(kernel.core.state().generation(), 0);
}
