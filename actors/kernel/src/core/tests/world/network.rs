//! Time, and who hears whom: hosts that crash, are cut off or are taken for silent.

use std::collections::BTreeMap;

use nbos_mesh::NodeName;
use nbos_protocol::Member;

use super::{HOSTS, World, position};
use crate::core::{Attendance, Event, Liveness, Ticket};

/// The mesh's default times.
const SUSPECTED_US: u64 = 1_200_000;
const DOWN_US: u64 = 5_000_000;

/// A host that hears no other.
#[derive(Clone, Copy)]
pub(super) struct Cut {
    node: usize,
    since: u64,
    /// What it and the others think of each other; none while they have not noticed.
    seen_as: Option<Liveness>,
}

impl World {
    /// Time passes, and what is due by the clock alone happens.
    pub(super) fn pass(&mut self, time: u64) {
        self.now += time;
        if let Some(cut) = self.cut {
            self.tick(cut.node);
            let seen_as = match self.now - cut.since {
                ..SUSPECTED_US => None,
                SUSPECTED_US..DOWN_US => Some(Liveness::Suspected),
                _ => Some(Liveness::Down),
            };
            if seen_as != cut.seen_as {
                self.cut = Some(Cut { seen_as, ..cut });
                if self.chance.one_in(2) {
                    self.hurry();
                }
                self.tell_liveness();
            }
        }
    }

    /// Much time passes for processes and disks, while the log works.
    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds.div_ceil(20) {
            self.drain_log();
            self.pass(seconds.min(20) * 1_000_000);
            for node in 0..HOSTS.len() {
                self.show_progress(node);
                self.tick(node);
            }
        }
    }

    pub(super) fn tick(&mut self, node: usize) {
        self.step(node, Event::Tick);
        let alarm = self.nodes[node].core.alarm(Attendance::None);
        if alarm.is_some_and(|at| at <= self.now) {
            self.step(node, Event::Alarm(Attendance::None));
        }
    }

    pub(super) fn is_reachable(&self, node: usize) -> bool {
        self.nodes[node].runs() && self.cut.is_none_or(|cut| cut.node != node)
    }

    pub(super) fn are_linked(&self, one: usize, other: usize) -> bool {
        one == other || self.is_reachable(one) && self.is_reachable(other)
    }

    pub(super) fn has_quorum(&self) -> bool {
        let answers = |member: &&&Member| self.is_reachable(position(&member.host));
        let quorums = self.membership.quorums();
        quorums
            .iter()
            .all(|members| members.iter().filter(answers).count() * 2 > members.len())
    }

    pub(super) fn cut_off(&mut self, node: usize) {
        if self.cut.is_none() && self.nodes[node].runs() {
            self.counts
                .note("a running cell was cut off", self.nodes[node].runs_code());
            let (since, seen_as) = (self.now, None);
            self.cut = Some(Cut { node, since, seen_as });
        }
    }

    pub(super) fn heal(&mut self) {
        if let Some(cut) = self.cut.take() {
            self.tell_liveness();
            if self.now - cut.since > DOWN_US && self.chance.one_in(2) {
                self.send_snapshot(cut.node);
            }
            self.drain_log();
        }
    }

    pub(super) fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.up = false;
        node.has_said_farewell = self.cut.is_none() && self.chance.one_in(2);
        self.end_replica(index);
        self.tell_liveness();
    }

    /// All that a replica had under way ends with it.
    pub(super) fn end_replica(&mut self, node: usize) {
        self.nodes[node].child = None;
        self.nodes[node].gpus = crate::core::tests::gpus::Gpus::default();
        let lost: Vec<Ticket> = self
            .calls
            .iter()
            .filter(|(_, call)| call.to == node)
            .map(|(ticket, _)| *ticket)
            .collect();
        for ticket in lost {
            self.answered(ticket, None);
        }
        self.proposals.retain(|(proposer, _, _)| *proposer != node);
    }

    pub(super) fn restart(&mut self, node: usize) {
        if self.nodes[node].up {
            return;
        }
        let slept = self.nodes[node].slept;
        self.nodes[node].incarnation = self.now;
        self.start_replica(node);
        self.find_chunks(node);
        if let Some((since, cells)) = slept {
            self.counts.note("a sleeping replica started again", true);
            self.nodes[node].slept = slept;
            self.step(node, Event::Slept { since, cells });
        }
        self.tell_liveness();
        if self.chance.one_in(3) {
            self.send_snapshot(node);
        }
    }

    /// Everyone else takes a living node for silent for a while: two executors may believe in themselves.
    pub(super) fn suspect(&mut self, suspected: usize) {
        for node in (0..HOSTS.len()).filter(|node| *node != suspected) {
            let mut liveness = self.liveness(node);
            liveness.insert(NodeName::from(HOSTS[suspected]), Liveness::Suspected);
            self.tell_peers(node, liveness);
        }
    }

    pub(super) fn tell_liveness(&mut self) {
        for node in 0..HOSTS.len() {
            self.tell_peers(node, self.liveness(node));
        }
    }

    /// A replica hears only of the hosts of the members that it knows.
    fn tell_peers(&mut self, node: usize, mut liveness: BTreeMap<NodeName, Liveness>) {
        let members = &self.nodes[node].membership.members;
        liveness.retain(|host, _| members.iter().any(|member| member.host == *host));
        if liveness != self.nodes[node].peers {
            self.nodes[node].peers.clone_from(&liveness);
            self.step(node, Event::Peers(liveness));
        }
    }

    /// What a host thinks of all hosts.
    fn liveness(&self, viewer: usize) -> BTreeMap<NodeName, Liveness> {
        let of = |other: usize| {
            let cut = self.cut.filter(|cut| cut.node == viewer || cut.node == other);
            let incarnation = self.nodes[other].incarnation;
            match cut.and_then(|cut| cut.seen_as) {
                _ if !self.nodes[other].up && self.nodes[other].has_said_farewell => Liveness::Ended { incarnation },
                _ if !self.nodes[other].up => Liveness::Down,
                Some(seen_as) => seen_as,
                None => Liveness::Up { incarnation },
            }
        };
        (0..HOSTS.len())
            .map(|other| (NodeName::from(HOSTS[other]), of(other)))
            .collect()
    }
}
