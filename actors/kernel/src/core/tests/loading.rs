//! A Python process that takes long to load the session: it is not dead, it is not ready, and what it holds is not the session's.

use std::sync::Arc;

use bytes::Bytes;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use nbos_protocol::{Channel, Version};
use nbos_python::internal::{Capture, ProcessEvent};
use nbos_python::{Buffer, Captured, Group};
use serde_json::json;

use super::solo::Solo;
use crate::core::{Action, ChildCommand, Event};
use crate::state::{Command, Delta, Executor, ExecutorChanged, StateScrubbed};

fn group(key: &str, value: &str) -> Group {
    Group {
        key: key.to_owned(),
        names: vec![key.to_owned()],
        rank: 3,
        inline: Bytes::from(value.to_owned()),
        buffers: Vec::new(),
    }
}

fn change(of: Captured, key: &str, value: &str) -> ProcessEvent {
    ProcessEvent::Delta(Capture {
        of,
        groups: vec![group(key, value)],
        deleted: Vec::new(),
        pinned: Vec::new(),
        execution_count: 1,
    })
}

impl Solo {
    /// The log makes this replica the executor.
    pub(super) fn role_goes_to(&mut self, replica: u64) {
        let executor = Executor {
            replica,
            incarnation: 1,
            life: 1,
        };
        let epoch = self.core.state().epoch().next();
        let change = ExecutorChanged {
            epoch,
            executor,
            cell: None,
        };
        self.step(Event::Applied(Arc::new(Command::ExecutorChanged(change))));
    }

    /// The log takes a change of `log` that this replica's process has not made.
    pub(super) fn log_becomes(&mut self, value: &str, buffers: Vec<Buffer>) {
        let state = self.core.state();
        let found = StateScrubbed {
            epoch: state.epoch(),
            base: state.version(),
            delta: Delta {
                groups: vec![Group {
                    buffers,
                    ..group("log", value)
                }],
                ..Delta::default()
            },
        };
        self.step(Event::Applied(Arc::new(Command::StateScrubbed(Box::new(found)))));
    }

    /// A standby whose process has been sent `log = 0`, and is at it.
    fn loading() -> Self {
        let mut kernel = Self::new();
        kernel.role_goes_to(2);
        kernel.log_becomes("0", Vec::new());
        kernel.python_starts();
        kernel
    }

    /// The process has carried out the last apply.
    fn has_loaded(&mut self) {
        let id = self.orders.iter().rev().find_map(|order| match order {
            ChildCommand::Apply(apply) => Some(apply.id),
            _ => None,
        });
        let (id, failed) = (id.expect("an apply"), Vec::new());
        self.child(ProcessEvent::Applied { id, failed });
    }

    fn value(&self, key: &str) -> &[u8] {
        &self.core.state().manifest().get(key).expect("a variable").group.inline
    }

    fn kills(&self) -> usize {
        let is_kill = |action: &&Action| matches!(action, Action::NoteKill { .. });
        self.others.iter().filter(is_kill).count()
    }

    /// The old executor answers the last question for a pass. False when it was not asked since its last answer.
    fn old_executor_passes(&mut self) -> bool {
        let asked = self.others.drain(..).rev().find_map(|action| match action {
            Action::AskScrub { asked, .. } => Some(asked),
            _ => None,
        });
        let version = Some(self.core.state().version());
        asked
            .map(|asked| self.step(Event::Scrubbed { asked, version }))
            .is_some()
    }
}

#[test]
fn an_executor_that_is_behind_makes_no_pass_and_reports_no_change() {
    let mut kernel = Solo::loading();
    kernel.role_goes_to(1);
    let reply = kernel.ask(KernelRequest::Scrub);
    assert!(matches!(reply, Some(KernelReply::Scrubbed { .. })), "{reply:?}");
    assert!(
        !kernel
            .orders
            .iter()
            .any(|order| matches!(order, ChildCommand::Scrub { .. }))
    );
    kernel.role_goes_to(2);
    kernel.log_becomes("3", Vec::new());
    kernel.role_goes_to(1);
    kernel.has_loaded();
    kernel.child(change(Captured::Scrub { order: Some(1) }, "log", "0"));
    kernel.commit();
    assert_eq!((kernel.value("log"), kernel.kills()), (&b"3"[..], 1));
}

#[test]
fn an_executor_that_has_run_nothing_makes_no_pass() {
    let mut kernel = Solo::loading();
    kernel.has_loaded();
    kernel.role_goes_to(1);
    assert!(matches!(
        kernel.ask(KernelRequest::Scrub),
        Some(KernelReply::Scrubbed { .. })
    ));
    kernel.wait(6);
    kernel.has_run("a");
    assert!(
        kernel.ask(KernelRequest::Scrub).is_none(),
        "now it may hold more than the log"
    );
}

#[test]
fn the_log_refuses_a_cell_that_ran_on_an_older_version() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.log_becomes("newer", Vec::new());
    let msg_id = "a".to_owned();
    kernel.child(change(Captured::Cell { msg_id }, "log", "older"));
    kernel.says("python", "a", Channel::Shell, "execute_reply", &json!({"status": "ok"}));
    kernel.says_state("a", "idle");
    kernel.commit();
    assert_eq!(kernel.value("log"), b"newer");
    assert!(kernel.said(ErrorCode::DeltaOutdated) > 0 && kernel.core.state().running().is_none());
    assert_eq!(kernel.kills(), 1);
}

#[test]
fn changes_of_one_process_build_on_each_other_before_the_log_has_any() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    let (msg_id, order) = ("a".to_owned(), None);
    kernel.child(change(Captured::Scrub { order }, "before", "1"));
    kernel.child(change(Captured::Cell { msg_id }, "cell", "2"));
    kernel.child(change(Captured::Scrub { order }, "after", "3"));
    kernel.child(change(Captured::Scrub { order }, "after", "4"));
    kernel.says("python", "a", Channel::Shell, "execute_reply", &json!({"status": "ok"}));
    kernel.says_state("a", "idle");
    kernel.commit();
    assert_eq!((kernel.core.state().version(), kernel.kills()), (Version(4), 0));
    assert_eq!(kernel.value("after"), b"4");
}

#[test]
fn a_hand_over_to_a_process_that_loads_has_not_happened() {
    let mut kernel = Solo::loading();
    kernel.ask(KernelRequest::Handover);
    kernel.wait(31);
    assert!(!kernel.old_executor_passes(), "the old executor is left to its cells");
    assert!(matches!(&kernel.answers[..], [KernelReply::Refused(it)] if it.code == ErrorCode::SessionLoading));
    kernel.has_loaded();
    assert!(kernel.proposed.is_empty(), "nor does it happen later");
}

#[test]
fn a_hand_over_happens_when_its_process_has_the_last_change() {
    let mut kernel = Solo::loading();
    kernel.ask(KernelRequest::Handover);
    kernel.has_loaded();
    kernel.log_becomes("a slow import", Vec::new());
    assert!(kernel.old_executor_passes());
    kernel.wait(10);
    assert!(kernel.proposed.is_empty() && !kernel.old_executor_passes());
    kernel.has_loaded();
    assert!(
        kernel.proposed.is_empty(),
        "the old executor has gone on since its pass"
    );
    assert!(kernel.old_executor_passes());
    kernel.commit();
    assert!(matches!(kernel.answers[..], [KernelReply::Done]) && kernel.core.log.is_executor());
}

#[test]
fn a_process_that_a_hand_over_waits_for_does_not_go_to_sleep() {
    let mut kernel = Solo::loading();
    kernel.ask(KernelRequest::Handover);
    kernel.step(Event::Unload);
    kernel.has_loaded();
    assert!(kernel.old_executor_passes() && !kernel.core.process.rests());
}

#[test]
fn a_process_that_makes_progress_is_not_ended() {
    let mut kernel = Solo::loading();
    for _ in 0..10 {
        kernel.wait(60);
        kernel.step(Event::Progress);
    }
    assert_eq!(kernel.kills(), 0);
    kernel.wait(121);
    assert_eq!(kernel.kills(), 1, "it has stopped");
}

#[test]
fn a_silent_import_of_ten_minutes_ends_in_the_second_process_and_its_cell_is_told() {
    let mut kernel = Solo::loading();
    kernel.role_goes_to(1);
    kernel.submit("a", 0);
    kernel.commit();
    kernel.wait(21);
    assert_eq!(kernel.said(ErrorCode::SessionLoading), 1);
    kernel.wait(101);
    kernel.python_starts();
    kernel.wait(600);
    assert_eq!((kernel.kills(), kernel.said(ErrorCode::SessionLoading)), (1, 2));
    kernel.has_loaded();
    assert_eq!(kernel.ran(), ["a"]);
}

#[test]
fn a_cell_whose_change_waits_for_a_disk_is_kept() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.says_state("a", "idle");
    kernel.wait(5);
    kernel.child(ProcessEvent::ChunkWaits(ErrorCode::ChunkLate.error("it stands still")));
    kernel.wait(60);
    kernel.ends("a");
    kernel.commit();
    assert_eq!((kernel.core.state().version(), kernel.kills()), (Version(1), 0));
    assert_eq!(kernel.said(ErrorCode::ChunkLate), 1);
}
