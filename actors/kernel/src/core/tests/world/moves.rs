//! Replicas move between the four hosts: the real control state, and the mover's steps with its real conditions.

use std::collections::BTreeSet;

use nbos_control::{Command, ControlState, KernelRecord, Mark, Move, Outcome, Phase, Placement, Step, Why};
use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_protocol::{KernelId, KernelSpec, ReplicaInfo, Role};

use super::disks::Disk;
use super::hosts::What;
use super::node::{Node, Start};
use super::{HOSTS, World, position};

/// The mover gives up after so long.
const MOVE_WITHIN_US: u64 = 600_000_000;

pub(super) struct Control {
    state: ControlState,
    pub(super) kernel: KernelId,
    /// How far the replicas were when the mover began to wait for the new one.
    mark: Option<Mark>,
    /// The session's chunks when the new replica became a member, as far as all old replicas knew them.
    due: BTreeSet<BlobId>,
}

impl Control {
    /// A kernel on the first three hosts.
    pub(super) fn new() -> Self {
        let (mut state, kernel) = (ControlState::default(), KernelId::random());
        for host in HOSTS.map(NodeName::from) {
            state.apply(Command::RegisterHost {
                host,
                incarnation: 0,
                gpus: 2,
            });
        }
        state.apply(Command::CreateKernel {
            id: kernel,
            spec: KernelSpec::default(),
            hosts: HOSTS[..3].iter().map(|host| NodeName::from(*host)).collect(),
            at_us: 0,
        });
        Self {
            state,
            kernel,
            mark: None,
            due: BTreeSet::new(),
        }
    }

    pub(super) fn record(&self) -> &KernelRecord {
        &self.state.kernels[&self.kernel]
    }

    /// The replica that is placed on a host.
    pub(super) fn replica_on(&self, node: usize) -> Option<u64> {
        let mut placements = self.record().placements();
        placements
            .find(|it| it.host.as_str() == HOSTS[node])
            .map(|it| it.replica)
    }
}

impl World {
    /// The host starts what the control state places there. Its disk stays as it is.
    pub(super) fn start_replica(&mut self, node: usize) {
        self.next_ticket += 1;
        let start = Start {
            kernel: self.control.kernel,
            replica: self.control.replica_on(node),
            membership: self.membership.clone(),
            incarnation: self.nodes[node].incarnation,
            life: self.next_ticket,
            settings: self.settings,
        };
        let old = std::mem::replace(&mut self.nodes[node], Node::new(node, start));
        (self.nodes[node].chunks, self.nodes[node].disk) = (old.chunks, old.disk);
        self.nodes[node].transfers =
            old.transfers
                .carried_over(self.nodes[node].incarnation, self.control.kernel, self.now);
    }

    pub(super) fn begin_move(&mut self, from: usize) {
        let spare = (0..HOSTS.len()).find(|node| self.control.replica_on(*node).is_none() && self.nodes[*node].up);
        if let (Some(from), Some(to), None) = (self.control.replica_on(from), spare, &self.control.record().moving) {
            self.decide(Command::BeginMove {
                kernel: self.control.kernel,
                from,
                to: NodeName::from(HOSTS[to]),
                why: Why::Asked,
                at_us: self.now,
            });
            self.start_replica(to);
            if self.faults.disks && !self.calm && self.chance.one_in(2) {
                self.nodes[to].disk = Disk::Full;
            }
            self.tell_liveness();
        }
    }

    /// The mover looks at the move under way.
    pub(super) fn move_on(&mut self) {
        let Some(moving) = self.control.record().moving.clone() else {
            return;
        };
        let (from, to) = (position(&moving.from.host), position(&moving.to.host));
        let is_hopeless = !self.nodes[to].up || self.now > moving.began_us + MOVE_WITHIN_US;
        let step = match moving.phase {
            Phase::Joining | Phase::Leaving if is_hopeless => Some(Step::Undo { why: String::new() }),
            Phase::Joining => self.has_caught_up(&moving, Move::has_joined).then_some(Step::Leave),
            Phase::Leaving => {
                (self.retires(from, to) && self.has_caught_up(&moving, Move::has_copy)).then_some(Step::Finish)
            }
            Phase::Undoing => self.retires(to, from).then_some(Step::Finish),
        };
        // The group changes its members by its own log.
        let Some(step) = step.filter(|step| matches!(step, Step::Undo { .. }) || self.has_quorum()) else {
            return;
        };
        let chunks = self.oracle.session.manifest().blobs();
        let (kernel, replica, is_over) = (self.control.kernel, moving.to.replica, step == Step::Finish);
        self.decide(Command::AdvanceMove { kernel, replica, step });
        if moving.phase == Phase::Joining {
            let old = self
                .nodes
                .iter()
                .enumerate()
                .filter(|(node, _)| *node != to && self.is_reachable(*node));
            let least = old.min_by_key(|(_, node)| node.applied);
            self.control.due = least
                .map(|(_, node)| node.core.state().manifest().blobs())
                .unwrap_or_default();
        } else if is_over {
            let has_moved = moving.phase == Phase::Leaving;
            let mut due = self.control.due.intersection(&chunks);
            assert!(
                !has_moved || due.all(|chunk| self.nodes[to].chunks.contains_key(chunk)),
                "a move has ended without the chunks"
            );
            self.counts.note(
                if has_moved {
                    "a replica moved"
                } else {
                    "a move was undone"
                },
                true,
            );
            let gone = if has_moved { from } else { to };
            (self.nodes[gone].replica, self.nodes[gone].slept) = (None, None);
            self.end_replica(gone);
            self.check_chunks();
        }
    }

    /// Whether a replica has given up its role. An executor is to hand it to the heir.
    fn retires(&mut self, node: usize, heir: usize) -> bool {
        let info = self.info(node);
        if info.as_ref().is_some_and(|info| info.role == Role::Executor)
            && !self.nodes[heir].core.handovers.are_waiting()
        {
            self.ask_handover(heir);
        }
        !self.nodes[node].up || info.is_some_and(|info| info.retired)
    }

    fn has_caught_up(&mut self, moving: &Move, is_there: fn(&Move, &ReplicaInfo, Mark) -> bool) -> bool {
        let info = |placement: &Placement| self.info(position(&placement.host));
        let others: Vec<ReplicaInfo> = self.control.record().replicas.iter().filter_map(info).collect();
        let new = info(&moving.to);
        self.control.mark = self.control.mark.or_else(|| Mark::of(&others));
        new.zip(self.control.mark)
            .is_some_and(|(new, mark)| is_there(moving, &new, mark))
    }

    /// What a replica says, with what its shell adds.
    fn info(&self, index: usize) -> Option<ReplicaInfo> {
        let node = &self.nodes[index];
        let awaited = node.core.awaited_chunks();
        self.is_reachable(index).then(|| ReplicaInfo {
            log: node.applied as u64,
            lacks: awaited.iter().filter(|chunk| !node.chunks.contains_key(chunk)).count() as u64,
            ..node.core.info()
        })
    }

    /// The control group takes a command. Each host hears of it in its own time.
    fn decide(&mut self, command: Command) {
        let outcome = self.control.state.apply(command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        assert!(
            self.control.state.replicas_on_distinct_hosts(),
            "two replicas share a host"
        );
        self.control.mark = None;
        self.membership = self.control.record().membership();
        for node in 0..HOSTS.len() {
            self.begin(node, What::Members);
        }
    }
}
