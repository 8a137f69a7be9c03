//! What full passes find, and which process found it.

use nbos_protocol::Channel;
use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_python::Captured;
use nbos_python::internal::{Capture, ProcessEvent, ReportedPin};

use super::solo::Solo;
use crate::core::ChildCommand;
use crate::state::Command;

fn change(of: Captured, pinned: Vec<ReportedPin>) -> ProcessEvent {
    ProcessEvent::Delta(Capture {
        of,
        groups: Vec::new(),
        deleted: Vec::new(),
        pinned,
        execution_count: 1,
    })
}

/// The new process holds the session as of before the cell: its pass must not undo the cell, nor count as the newest state.
#[test]
fn a_process_that_was_started_before_the_log_took_a_cell_does_not_undo_it() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    let pinned = ReportedPin {
        kind: Default::default(),
        name: "x".to_owned(),
        type_name: "generator".to_owned(),
        why: "it runs".to_owned(),
        home: None,
        cell: None,
    };
    let msg_id = "a".to_owned();
    kernel.child(change(Captured::Cell { msg_id }, vec![pinned]));
    let ok = serde_json::json!({"status": "ok"});
    kernel.says("python", "a", Channel::Shell, "execute_reply", &ok);
    kernel.says_state("a", "idle");
    assert!(matches!(*kernel.proposed[0], Command::CellFinished(_)));
    let why = "killed".to_owned();
    kernel.child(ProcessEvent::Exited { why });
    kernel.wait(1);
    kernel.python_starts();
    kernel.child(change(Captured::Scrub { order: None }, Vec::new()));
    kernel.orders.clear();
    kernel.commit();
    let state = kernel.core.state();
    assert_eq!(
        (state.pinned().len(), state.version().0),
        (1, 1),
        "the cell's change alone"
    );
    let is_apply = |order: &ChildCommand| matches!(order, ChildCommand::Apply(_));
    assert!(kernel.orders.iter().any(is_apply), "the process gets what it lacks");
}

/// An executor whose cell `b` waits for GPUs, while another replica waits for its pass.
fn asked_for_a_pass() -> Solo {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.submit("b", 1);
    assert!(kernel.leases == 1 && kernel.ask(KernelRequest::Scrub).is_none());
    kernel
}

#[test]
fn a_cell_that_gets_its_gpus_after_a_pass_waits_for_the_hand_over() {
    let mut kernel = asked_for_a_pass();
    kernel.passes();
    assert!(matches!(kernel.answers.last(), Some(KernelReply::Scrubbed { .. })));
    kernel.leased("b", Ok(()));
    assert!(kernel.proposed.is_empty() && kernel.lent.is_empty());
    // The other replica does not take the role after all.
    kernel.wait(6);
    kernel.leased("b", Ok(()));
    kernel.commit();
    assert_eq!(kernel.ran(), ["b"]);
}

#[test]
fn a_slow_pass_does_not_count_for_a_cell_that_has_started_meanwhile() {
    let mut kernel = asked_for_a_pass();
    assert!(matches!(kernel.leased("b", Ok(())), Some(KernelReply::Busy)));
    kernel.commit();
    assert!(kernel.ask(KernelRequest::Scrub).is_none());
    kernel.passes();
    let is_promise = |answer: &KernelReply| matches!(answer, KernelReply::Scrubbed { .. });
    assert!(!kernel.answers.iter().any(is_promise), "that pass came before the cell");
}
