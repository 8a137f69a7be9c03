//! Planned stops, and the wait for a silent executor.

use std::time::Duration;

use nbos_protocol::internal::KernelRequest;

use super::{HOSTS, World};
use crate::core::{Event, PlannedStop, micros};
use crate::state::Command;

impl World {
    /// A host is drained, or its node is asked to stop.
    pub(super) fn plan_stop(&mut self, node: usize) {
        let grace = Duration::from_secs([0, 2, 20][self.chance.below(3)]);
        let plan = if self.chance.one_in(2) {
            self.nodes[node].is_stopping = true;
            PlannedStop::of_node(grace)
        } else {
            PlannedStop::drain(grace, HOSTS.map(Into::into).into())
        };
        self.step(node, Event::Stop(Some(plan)));
    }

    /// Three seeds in thirteen have a witness. Its host says so again and again.
    pub(super) fn tell_witness(&mut self, node: usize) {
        if self.seed % 13 == node as u64 && node < 3 {
            let others = HOSTS.into_iter().filter(|host| *host != HOSTS[node]).map(Into::into);
            self.step(node, Event::Stop(Some(PlannedStop::witness(others.collect()))));
        }
    }

    /// At rest, a witness has a process only for what cannot leave it.
    pub(super) fn check_witness(&self, node: usize) {
        let host = &self.nodes[node];
        if host.runs() && host.core.stopping.is_witness() && !host.core.facts().process_is_kept() {
            assert!(host.child.is_none(), "a witness keeps its process\n{}", self.describe());
        }
    }

    /// The node ends when its replica allows that.
    pub(super) fn follow_stop(&mut self, node: usize) {
        self.tick(node);
        let host = &self.nodes[node];
        if host.runs() && host.is_stopping && host.core.may_stop() {
            let is_at_work = host.runs_code() && !host.is_paused(self.now);
            assert!(!is_at_work, "a planned stop cuts a cell without a word");
            self.counts.note("a node stopped on purpose", true);
            self.crash(node);
        }
    }

    /// The drain is undone, or the node's time is over.
    pub(super) fn end_stop(&mut self, node: usize) {
        self.step(node, Event::Stop(None));
        if self.nodes[node].up && self.nodes[node].is_stopping {
            self.crash(node);
        }
    }

    /// The user does not want to wait for the silent executor.
    pub(super) fn interrupt_wait(&mut self) {
        let Some(node) =
            (0..HOSTS.len()).find(|node| self.is_reachable(*node) && self.nodes[*node].core.awaits_executor())
        else {
            return;
        };
        let cell = self.nodes[node].core.state().running().map(|cell| cell.msg_id.clone());
        self.oracle.interrupted.extend(cell);
        self.ask(node, KernelRequest::Interrupt);
    }

    /// The log is about to take this command. No cell loses its permit before the patience for it is over, unless its user wants that.
    pub(super) fn check_permit(&mut self, command: &Command) {
        let session = &self.oracle.session;
        let in_force = session.permit().filter(|(_, granted)| !granted.is_revoked);
        match (command, in_force) {
            (Command::CellStarted(_), None) => self.oracle.permitted_at = self.now,
            (Command::PermitRenewed(renewal), Some((id, _))) if renewal.after == id => {
                let was_paused = self
                    .nodes
                    .iter()
                    .any(|node| node.runs_code() && node.is_paused(self.now));
                self.counts.note("a paused cell went on", was_paused);
                self.oracle.permitted_at = self.now;
            }
            (Command::PermitRevoked(revoked), Some((id, granted))) if *revoked == id => {
                let is_wanted = session
                    .running()
                    .is_some_and(|cell| self.oracle.interrupted.contains(&cell.msg_id));
                let is_over = self.now >= self.oracle.permitted_at + micros(granted.terms.patience);
                assert!(is_over || is_wanted, "a cell is cut while it should be waited for");
                self.counts.note("a user ended the wait for a host", !is_over);
                self.counts
                    .note("the patience for a cell ran out", is_over && id.number > 0);
            }
            _ => {}
        }
    }
}
