//! The log of the replicas: what it takes, loses and passes on.

use std::sync::Arc;

use super::history::is_checkout;
use super::{HOSTS, View, World};
use crate::core::Event;
use crate::core::tests::python::SETTING;
use crate::state::{Command, KernelState};

impl World {
    pub(super) fn commit_one(&mut self) -> bool {
        if self.proposals.is_empty() || !self.has_quorum() {
            return false;
        }
        let open: Vec<usize> = (0..self.proposals.len())
            .filter(|at| self.is_reachable(self.proposals[*at].0))
            .collect();
        if open.is_empty() {
            return false;
        }
        if let Some((_, _, command)) = self.proposals.remove(open[self.chance.below(open.len())]) {
            self.append(command);
        }
        true
    }

    pub(super) fn lose_one(&mut self) {
        if self.proposals.is_empty() {
            return;
        }
        let at = self.chance.below(self.proposals.len());
        if let Some((node, id, command)) = self.proposals.remove(at) {
            if self.chance.one_in(2) && self.has_quorum() && self.is_reachable(node) {
                self.append(command);
            }
            self.step(node, Event::ProposalFailed(id));
        }
    }

    /// False when the replica has all of the log, or cannot get it.
    pub(super) fn apply_one(&mut self, node: usize) -> bool {
        let applied = self.nodes[node].applied;
        if !self.is_reachable(node) || applied == self.log.len() {
            return false;
        }
        self.nodes[node].applied += 1;
        let command = self.as_applied_by(node, &self.log[applied].1);
        let goes_back = is_checkout(&command);
        let setting = |state: &KernelState| state.manifest().get(SETTING).map(|entry| entry.group.clone());
        let setting_before = setting(self.nodes[node].core.state());
        let before = View::of(self.nodes[node].core.state(), &self.contents);
        self.step(node, Event::Applied(command));
        let after = View::of(self.nodes[node].core.state(), &self.contents);
        if !goes_back {
            before.check_step(&after, &format!("{} at {applied}", HOSTS[node]));
        } else if setting(self.nodes[node].core.state()) != setting_before {
            let has_stayed = self.nodes[node].child.as_ref().is_some_and(|python| python.ready);
            assert!(!has_stayed, "a process keeps a setting that was undone");
        }
        self.check_replica(node);
        self.counts
            .note("a pass found a change", after.hidden.len() > before.hidden.len());
        self.counts.note("a large value changed", after.big != before.big);
        if after.big != before.big && self.seed.is_multiple_of(3) {
            // The hosts sweep at the worst moment: one replica has the new version, and the others may not.
            (0..HOSTS.len()).for_each(|host| self.collect_garbage(host));
        }
        true
    }

    /// The leader has folded entries that the replica lacks into a snapshot.
    pub(super) fn send_snapshot(&mut self, node: usize) {
        let applied = self.nodes[node].applied;
        if !self.is_reachable(node) || applied == self.log.len() {
            return;
        }
        let upto = applied + 1 + self.chance.below(self.log.len() - applied);
        let mut state = KernelState::default();
        for (_, command) in &self.log[..upto] {
            state.apply(command);
        }
        let state = KernelState::decode(&state.encode()).expect("a snapshot reads back");
        self.nodes[node].applied = upto;
        self.step(node, Event::Restored(Box::new(state)));
        self.check_replica(node);
        self.counts.note("a replica got a snapshot", true);
    }

    /// The log takes all that it can, and every replica that can be reached applies it.
    pub(super) fn drain_log(&mut self) {
        loop {
            let mut has_moved = self.commit_one();
            for node in 0..HOSTS.len() {
                has_moved |= self.apply_one(node);
            }
            if !has_moved {
                return;
            }
        }
    }

    fn append(&mut self, command: Arc<Command>) {
        self.check_permit(&command);
        self.check_commit(&command);
        self.log.push((self.now, command));
    }
}
