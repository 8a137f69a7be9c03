//! Permits and patience: when a cell is paused, and when its successor cuts it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::Timing;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use serde_json::json;

use super::solo::Solo;
use crate::core::{Action, ChildCommand, Event, Liveness};
use crate::state::{AbortReason, CellStarted, Command, Executor, ExecutorChanged, KernelState, PermitRenewed};

const OTHER: Executor = Executor {
    replica: 2,
    incarnation: 1,
    life: 1,
};

impl Solo {
    /// A standby, while the replica on h2 runs a cell.
    fn standby() -> Self {
        let mut kernel = Self::new();
        let started = CellStarted {
            msg_id: "long".to_owned(),
            header: Bytes::from_static(br#"{"msg_id": "long"}"#),
            executor: OTHER,
            epoch: kernel.core.state().epoch().next(),
            gpus: 0,
            point: None,
        };
        kernel.step(Event::Applied(Arc::new(Command::CellStarted(started))));
        kernel.python_starts();
        kernel
    }

    /// The executor renews the permit of a cell that has run for so long.
    fn other_renews(&mut self, seconds: u64, is_stopping: bool) {
        let renewed = PermitRenewed {
            after: self.core.state().permit().expect("a cell runs").0,
            terms: Timing::default().permit(Duration::from_secs(seconds)),
            is_stopping,
        };
        self.step(Event::Applied(Arc::new(Command::PermitRenewed(renewed))));
    }

    pub(super) fn executor_is(&mut self, liveness: Liveness) {
        let peers = [("h2", liveness), ("h3", Liveness::Up { incarnation: 1 })];
        self.step(Event::Peers(peers.map(|(host, it)| (host.into(), it)).into()));
    }

    /// The seconds until this replica cuts the cell, and its reason.
    fn cuts_after(&mut self) -> (u64, AbortReason) {
        for seconds in 0..1_000 {
            while !self.proposed.is_empty() {
                let command = self.proposed.remove(0);
                if let Command::CellAborted(aborted) = &*command {
                    return (seconds, aborted.reason);
                }
                self.step(Event::Applied(command));
            }
            self.wait(1);
        }
        panic!("the cell is never cut");
    }

    pub(super) fn was_killed(&self) -> bool {
        self.orders.iter().any(|order| matches!(order, ChildCommand::Kill))
    }

    /// Time passes, and the log takes all that is proposed.
    pub(super) fn runs_on(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.wait(1);
            self.commit();
        }
    }
}

#[test]
fn a_cell_without_a_quorum_is_paused_and_goes_on() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.runs_on(10);
    kernel.submit("behind", 0);
    kernel.peers(Liveness::Down);
    kernel.wait(3);
    assert!(
        !kernel
            .core
            .lease
            .is_paused(&kernel.core.members, &kernel.core.turn, kernel.core.step.now),
        "a hiccup stops nothing"
    );
    kernel.wait(300);
    assert!(
        kernel
            .core
            .lease
            .is_paused(&kernel.core.members, &kernel.core.turn, kernel.core.step.now)
            && !kernel.was_killed()
    );
    assert_eq!(kernel.said(ErrorCode::HostSilent), 1);
    kernel.peers(Liveness::Up { incarnation: 1 });
    kernel.commit();
    assert!(
        kernel.core.runs_cell()
            && !kernel
                .core
                .lease
                .is_paused(&kernel.core.members, &kernel.core.turn, kernel.core.step.now)
    );
    assert_eq!(kernel.said(ErrorCode::HostSilent), 2);
    assert!(kernel.core.turn.has_queue(), "the next cell has waited too");
}

#[test]
fn an_interrupt_ends_a_paused_cell_at_once() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.peers(Liveness::Down);
    kernel.wait(10);
    kernel.ask(KernelRequest::Interrupt);
    assert!(kernel.was_killed() && kernel.heard().contains(&"execute_reply a".to_owned()));
    assert!(kernel.said("lost its network") > 0);
}

#[test]
fn the_only_replica_never_pauses() {
    let mut kernel = Solo::alone();
    kernel.runs("a");
    kernel.wait(100);
    assert!(kernel.core.runs_until().is_none() && kernel.proposed.is_empty());
}

#[test]
fn the_wait_grows_with_the_cell_and_no_queue_shortens_it() {
    for (age, waits) in [(None, 2), (Some(1), 120), (Some(300), 300), (Some(36_000), 600)] {
        let mut kernel = Solo::standby();
        age.inspect(|age| kernel.other_renews(*age, false));
        kernel.executor_is(Liveness::Suspected);
        kernel.submit("queued", 0);
        assert_eq!(kernel.cuts_after(), (waits, AbortReason::Silent));
    }
}

#[test]
fn a_host_that_is_known_to_be_gone_is_not_waited_for() {
    for gone in [Liveness::Ended { incarnation: 1 }, Liveness::Up { incarnation: 2 }] {
        for (is_stopping, reason) in [(false, AbortReason::ExecutorLost), (true, AbortReason::Stopped)] {
            let mut kernel = Solo::standby();
            kernel.other_renews(36_000, is_stopping);
            kernel.executor_is(gone);
            assert_eq!(kernel.cuts_after(), (0, reason));
        }
    }
    let mut kernel = Solo::standby();
    kernel.other_renews(1, false);
    kernel.executor_is(Liveness::Ended { incarnation: 9 });
    assert_eq!(kernel.cuts_after().0, 120, "that was an earlier process of its host");
}

#[test]
fn a_cut_aborts_the_cells_that_have_waited_since_its_epoch_or_longer() {
    for (epochs_before_successor, is_aborted) in [(2, true), (1, true), (0, false)] {
        let mut kernel = Solo::standby();
        kernel.executor_is(Liveness::Ended { incarnation: 1 });
        kernel.runs_on(1);
        assert!(kernel.core.state().running().is_none());
        let first = kernel.core.state().epoch().0 - epochs_before_successor;
        kernel.submit_with("behind", &json!({"gpus": 0, "queue": {"queued_in": first}}));
        kernel.runs_on(1);
        assert_eq!(kernel.said("aborted") == 1, is_aborted, "{first}");
        assert_eq!(kernel.core.state().running().is_none(), is_aborted, "{first}");
    }
}

#[test]
fn a_snapshot_keeps_the_patience() {
    let mut kernel = Solo::standby();
    kernel.other_renews(300, false);
    let state = KernelState::decode(&kernel.core.state().encode()).expect("it can be read");
    let mut other = Solo::new();
    other.step(Event::Restored(Box::new(state)));
    other.executor_is(Liveness::Down);
    assert_eq!(other.cuts_after().0, 300);
}

#[test]
fn an_interrupt_ends_the_wait_but_not_the_permit() {
    let mut kernel = Solo::standby();
    kernel.other_renews(36_000, false);
    kernel.executor_is(Liveness::Suspected);
    kernel.wait(10);
    let told = kernel.listens("g", false);
    assert!(
        matches!(&told, Some(KernelReply::Refused(it)) if it.message.contains("h2 runs this cell") && it.message.contains("590 s")),
        "{told:?}"
    );
    kernel.ask(KernelRequest::Interrupt);
    assert_eq!(kernel.cuts_after(), (23, AbortReason::Silent));
}

#[test]
fn an_executor_that_is_back_in_time_gets_the_interrupt() {
    let mut kernel = Solo::standby();
    kernel.other_renews(36_000, false);
    kernel.executor_is(Liveness::Suspected);
    kernel.ask(KernelRequest::Interrupt);
    kernel.executor_is(Liveness::Up { incarnation: 1 });
    let is_interrupt = |request: &KernelRequest| matches!(request, KernelRequest::Interrupt);
    let is_passed_on =
        |it: &Action| matches!(it, Action::Forward { host, request } if host.as_str() == "h2" && is_interrupt(request));
    assert!(kernel.others.iter().any(is_passed_on) && kernel.proposed.is_empty());
}

#[test]
fn a_revocation_that_a_renewal_has_overtaken_changes_nothing() {
    let mut kernel = Solo::standby();
    kernel.executor_is(Liveness::Suspected);
    kernel.wait(3);
    assert!(matches!(*kernel.proposed[0], Command::PermitRevoked(_)));
    kernel.other_renews(1, false);
    assert_eq!(kernel.cuts_after().0, 120);
}

#[test]
fn a_message_reaches_the_successors_process_only_when_its_reply_would_be_heard() {
    for msg_type in ["kernel_info_request", "complete_request", "comm_msg"] {
        let mut kernel = Solo::new();
        let changed = ExecutorChanged {
            epoch: kernel.core.state().epoch().next(),
            executor: OTHER,
            cell: None,
        };
        kernel.step(Event::Applied(Arc::new(Command::ExecutorChanged(changed))));
        kernel.python_starts();
        kernel.executor_is(Liveness::Ended { incarnation: 1 });
        assert!(kernel.core.child_is_current() && !kernel.core.acting_here());
        let sent = |kernel: &Solo| {
            let orders = kernel.orders.iter();
            orders.filter(|it| matches!(it, ChildCommand::Send { .. })).count()
        };
        kernel.sends(msg_type, "first", &serde_json::json!({}));
        assert_eq!(sent(&kernel), 0, "{msg_type}");
        kernel.commit();
        assert_eq!(sent(&kernel), 1, "{msg_type}");
    }
}
