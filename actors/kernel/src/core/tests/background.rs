//! Sessions with something at work beside their cells: what moves them, and what their users read.

use std::sync::Arc;

use bytes::Bytes;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{CellSeq, Channel, JupyterMessage};
use nbos_python::internal::{Capture, ProcessEvent};
use nbos_python::{Captured, Group};
use serde_json::{Value, json};

use super::solo::Solo;
use crate::core::{ChildCommand, Event, Liveness};
use crate::state::{CellFinished, CellStarted, Command, Delta, Executor, ExecutorChanged, Record, Unchecked};

fn record(host: &str, pid: u32) -> Group {
    let items = json!([{"kind": "thread", "name": "counter", "what": "count"}]);
    let record = json!({"host": host, "pid": pid, "seen": 1_700_000_000, "items": items});
    Group {
        key: "@work".to_owned(),
        names: Vec::new(),
        rank: 0,
        inline: Bytes::from(record.to_string()),
        buffers: Vec::new(),
    }
}

fn change(of: Captured, groups: Vec<Group>, deleted: &[&str]) -> ProcessEvent {
    ProcessEvent::Delta(Capture {
        of,
        groups,
        deleted: deleted.iter().map(|key| (*key).to_owned()).collect(),
        pinned: Vec::new(),
        execution_count: 2,
    })
}

/// A cell that leaves this change.
fn has_run(kernel: &mut Solo, id: &str, groups: Vec<Group>, deleted: &[&str]) {
    kernel.runs(id);
    let msg_id = id.to_owned();
    kernel.child(change(Captured::Cell { msg_id }, groups, deleted));
    kernel.says("python", id, Channel::Shell, "execute_reply", &json!({"status": "ok"}));
    kernel.says_state(id, "idle");
    kernel.commit();
    kernel.orders.clear();
}

fn ends(kernel: &Solo) -> bool {
    kernel.orders.iter().any(|order| matches!(order, ChildCommand::Kill))
}

/// What clients read on stderr since this was last asked.
fn stderr(kernel: &mut Solo) -> String {
    let messages = std::mem::take(&mut kernel.messages);
    let texts = messages.iter().filter_map(|message| {
        let content: Value = serde_json::from_slice(&message.content).ok()?;
        (content["name"] == "stderr").then(|| content["text"].as_str().unwrap_or_default().to_owned())
    });
    texts.collect()
}

/// A short memory makes the process end, if it has made its last pass.
fn lacks_memory(kernel: &mut Solo) -> bool {
    kernel.step(Event::Unload);
    if kernel.orders.iter().any(|it| matches!(it, ChildCommand::Scrub { .. })) {
        kernel.passes();
    }
    kernel.wait(1);
    ends(kernel)
}

#[test]
fn a_process_with_work_does_not_end_to_save_memory() {
    let mut kernel = Solo::new();
    has_run(&mut kernel, "a", vec![record("h1", 7)], &[]);
    assert!(!lacks_memory(&mut kernel));
    has_run(&mut kernel, "b", Vec::new(), &["@work"]);
    assert!(lacks_memory(&mut kernel), "the work is done");
}

/// The session is to sleep, and its last pass waits for the check of a copy.
fn checks_before_sleep() -> Solo {
    let mut kernel = Solo::new();
    let variables = vec!["model".to_owned()];
    has_run(&mut kernel, "a", vec![Unchecked { variables }.group()], &[]);
    kernel.step(Event::Unload);
    kernel.wait(30);
    assert!(!ends(&kernel));
    kernel
}

#[test]
fn a_process_ends_after_the_check_of_its_copies() {
    let mut kernel = checks_before_sleep();
    kernel.passes();
    assert!(ends(&kernel));
}

#[test]
fn a_cell_does_not_wait_for_the_check_before_a_sleep() {
    let mut kernel = checks_before_sleep();
    kernel.runs("b");
    assert!(kernel.core.turn.is_running() && !ends(&kernel));
}

#[test]
fn work_that_ended_with_its_process_is_named_once() {
    let mut kernel = Solo::new();
    has_run(&mut kernel, "a", vec![record("h1", 6)], &[]);
    stderr(&mut kernel);
    has_run(&mut kernel, "b", Vec::new(), &["@work"]);
    let text = stderr(&mut kernel);
    let parts = [
        "[NB0421]",
        "ended with its Python process on h1",
        "thread 'counter' (count)",
        "2023-11-14 22:13:20 UTC",
    ];
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    has_run(&mut kernel, "c", Vec::new(), &[]);
    assert_eq!(stderr(&mut kernel), "");
}

/// The replica on the second host has run a cell that left something at work there.
fn works_elsewhere() -> Solo {
    let mut kernel = Solo::new();
    let executor = Executor {
        replica: 2,
        incarnation: 1,
        life: 1,
    };
    let epoch = kernel.core.state().epoch().next();
    let started = CellStarted {
        msg_id: "there".to_owned(),
        header: Bytes::from_static(b"{}"),
        executor,
        epoch,
        gpus: 0,
        point: None,
    };
    let finished = CellFinished {
        seq: CellSeq(1),
        epoch,
        base: None,
        reply: JupyterMessage::build(&json!({}), Bytes::from_static(b"{}"), &json!({"status": "ok"})),
        outputs: Vec::new(),
        delta: Delta {
            groups: vec![record("h2", 9)],
            deleted: Vec::new(),
            pinned: Vec::new(),
            execution_count: 2,
            is_released: false,
        },
        history: None,
    };
    kernel.step(Event::Applied(Arc::new(Command::CellStarted(started))));
    kernel.step(Event::Applied(Arc::new(Command::CellFinished(Box::new(finished)))));
    kernel
}

/// This replica takes the role, and its process has the session.
fn takes_over(kernel: &mut Solo) {
    kernel.ask(KernelRequest::Handover);
    kernel.python_starts();
    brought_up_to_date(kernel);
    let version = kernel.core.state().version();
    kernel.step(Event::Scrubbed {
        asked: 1,
        version: Some(version),
    });
    kernel.commit();
    assert!(kernel.core.log.is_executor());
}

fn brought_up_to_date(kernel: &mut Solo) {
    let applies = kernel.orders.iter().filter_map(|order| match order {
        ChildCommand::Apply(apply) => Some(apply.id),
        _ => None,
    });
    for id in applies.collect::<Vec<_>>() {
        let failed = Vec::new();
        kernel.child(ProcessEvent::Applied { id, failed });
    }
    kernel.orders.clear();
}

#[test]
fn convenience_does_not_move_a_session_that_is_at_work_and_an_order_does() {
    let mut kernel = works_elsewhere();
    let reply = kernel.ask(KernelRequest::Seat);
    assert!(
        matches!(&reply, Some(KernelReply::Refused(refusal)) if refusal.code == ErrorCode::WorkLeftBehind),
        "{reply:?}"
    );
    takes_over(&mut kernel);
    has_run(&mut kernel, "a", Vec::new(), &["@work"]);
    let text = stderr(&mut kernel);
    assert!(
        text.contains("stayed on h2") && text.contains("thread 'counter' (count)"),
        "{text}"
    );
}

#[test]
fn work_on_a_host_that_is_lost_has_ended() {
    let mut kernel = works_elsewhere();
    kernel.peers(Liveness::Up { incarnation: 2 });
    kernel.submit("a", 0);
    kernel.commit();
    kernel.python_starts();
    brought_up_to_date(&mut kernel);
    kernel.commit();
    let text = stderr(&mut kernel);
    assert!(text.contains("ended with its Python process on h2"), "{text}");
}

#[test]
fn a_process_that_has_work_stays_when_the_session_moves_on() {
    let mut kernel = Solo::new();
    has_run(&mut kernel, "a", vec![record("h1", 7)], &[]);
    let changed = Group {
        key: "n".to_owned(),
        rank: 3,
        ..record("h1", 7)
    };
    kernel.child(change(Captured::Scrub { order: None }, vec![changed.clone()], &[]));
    let epoch = kernel.core.state().epoch().next();
    let executor = Executor {
        replica: 2,
        incarnation: 1,
        life: 1,
    };
    let cell = None;
    let moved = ExecutorChanged { epoch, executor, cell };
    kernel.step(Event::Applied(Arc::new(Command::ExecutorChanged(moved))));
    let stands_by = |kernel: &mut Solo| {
        let orders = std::mem::take(&mut kernel.orders);
        orders.into_iter().find_map(|order| match order {
            ChildCommand::StandBy { again } => Some(again),
            ChildCommand::Kill => panic!("it has to stay"),
            _ => None,
        })
    };
    assert_eq!(
        stands_by(&mut kernel),
        Some(vec!["n".to_owned()]),
        "the log did not take it"
    );
    kernel.child(change(Captured::Scrub { order: None }, vec![changed], &[]));
    assert_eq!(stands_by(&mut kernel), Some(vec!["n".to_owned()]), "it was on its way");
}
