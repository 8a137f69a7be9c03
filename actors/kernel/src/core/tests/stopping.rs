//! A planned stop, at the executor and at a standby.

use std::time::Duration;

use nbos_protocol::Channel;
use nbos_protocol::internal::{ErrorCode, KernelReply, KernelRequest};
use serde_json::json;

use super::solo::Solo;
use crate::core::{Action, ChildCommand, Event, Liveness, PlannedStop};

const GRACE: Duration = Duration::from_secs(20);

impl Solo {
    fn node_stops(&mut self) {
        self.step(Event::Stop(Some(PlannedStop::of_node(GRACE))));
    }

    fn is_drained(&mut self, successors: &[&str]) {
        let successors = successors.iter().map(|host| (*host).into()).collect();
        self.step(Event::Stop(Some(PlannedStop::drain(GRACE, successors))));
    }

    /// The hosts that were asked to take over since this was last called.
    fn asked_to_take_over(&mut self) -> Vec<String> {
        let asked = self.others.drain(..).filter_map(|action| match action {
            Action::AskHandover { host } => Some(host.to_string()),
            _ => None,
        });
        asked.collect()
    }

    fn was_interrupted(&self) -> bool {
        self.orders.iter().any(|order| matches!(order, ChildCommand::Interrupt))
    }
}

#[test]
fn a_cell_ends_within_its_grace_and_the_next_one_waits_for_the_successor() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.submit("b", 0);
    kernel.node_stops();
    kernel.runs_on(19);
    assert!(!kernel.was_interrupted() && !kernel.core.may_stop());
    assert_eq!(kernel.said(ErrorCode::PlannedStop), 1);
    kernel.ends("a");
    kernel.says_state("a", "idle");
    kernel.commit();
    assert!(kernel.ran().is_empty() && !kernel.core.may_stop());
    assert_eq!(kernel.asked_to_take_over(), ["h2"]);
    kernel.step(Event::HandoverFailed("h2".into()));
    assert_eq!(kernel.asked_to_take_over(), ["h3"]);
    kernel.role_goes_to(3);
    assert!(kernel.core.may_stop());
    assert!(matches!(
        kernel.ask(KernelRequest::Handover),
        Some(KernelReply::Refused(_))
    ));
}

#[test]
fn a_longer_cell_is_interrupted_and_its_error_says_why() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.node_stops();
    kernel.runs_on(21);
    assert!(kernel.was_interrupted());
    let error = json!({"ename": "KeyboardInterrupt", "evalue": "", "traceback": []});
    kernel.says("python", "a", Channel::Iopub, "error", &error);
    assert_eq!(
        kernel.said("h1 is being stopped on purpose; its changes up to here are kept"),
        1
    );
    kernel.runs_on(60);
    assert!(!kernel.was_killed(), "its changes may take long to capture");
}

#[test]
fn a_cell_that_ignores_the_interrupt_is_cut() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.node_stops();
    kernel.runs_on(52);
    assert!(kernel.was_killed() && kernel.said("stopped or drained on purpose") > 0);
}

#[test]
fn a_drain_disturbs_no_session_that_has_nowhere_to_go() {
    let mut kernel = Solo::new();
    kernel.runs("a");
    kernel.is_drained(&[]);
    kernel.runs_on(100);
    assert!(!kernel.was_interrupted());
    kernel.is_drained(&["h3"]);
    kernel.step(Event::Stop(None));
    kernel.runs_on(100);
    assert!(!kernel.was_interrupted(), "the drain was undone");
}

#[test]
fn a_drained_host_serves_cells_while_no_other_takes_them() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.is_drained(&["h3"]);
    assert_eq!(kernel.asked_to_take_over(), ["h3"]);
    kernel.submit("b", 0);
    kernel.commit();
    assert!(kernel.ran().is_empty());
    kernel.step(Event::HandoverFailed("h3".into()));
    kernel.commit();
    assert_eq!(kernel.ran(), ["b"]);
}

#[test]
fn a_cell_that_begins_during_a_drain_has_the_whole_grace_time() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.is_drained(&["h3"]);
    kernel.step(Event::HandoverFailed("h3".into()));
    kernel.runs_on(25);
    kernel.runs("b");
    kernel.runs_on(19);
    assert!(!kernel.was_interrupted());
    kernel.runs_on(2);
    assert!(kernel.was_interrupted());
}

#[test]
fn a_node_does_not_wait_for_a_cell_that_cannot_be_committed() {
    let mut kernel = Solo::new();
    kernel.has_run("a");
    kernel.submit("b", 0);
    kernel.node_stops();
    kernel.peers(Liveness::Ended { incarnation: 1 });
    kernel.wait(4);
    assert!(kernel.core.may_stop());
}

#[test]
fn the_host_that_was_restarted_last_is_asked_last() {
    let cases: [(&[[u64; 2]], &str); 4] = [
        (&[], "h2"),
        (&[[2, 1]], "h3"),
        (&[[2, 1], [2, 2]], "h2"),
        (&[[1, 2], [2, 2]], "h3"),
    ];
    for (views, successor) in cases {
        let mut kernel = Solo::new();
        kernel.has_run("a");
        for incarnations in views {
            let up = incarnations.map(|incarnation| Liveness::Up { incarnation });
            kernel.step(Event::Peers([("h2".into(), up[0]), ("h3".into(), up[1])].into()));
        }
        kernel.node_stops();
        assert_eq!(kernel.asked_to_take_over(), [successor], "{views:?}");
    }
}
