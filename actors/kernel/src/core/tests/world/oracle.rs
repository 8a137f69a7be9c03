//! What the session has to be: a plain dictionary, on which the code of each finished cell is run once. It never sees a delta.

use std::collections::{BTreeMap, BTreeSet};

use nbos_objects::{BlobId, Group};

use super::history::{Past, is_magic};
use super::later::Later;
use super::node::Node;
use super::saves::Trainings;
use super::{HOSTS, World, gpus_in};
use crate::core::tests::python::{ARRIVING, HIDDEN, SEEN, code_of, value};
use crate::core::tests::values::{self, Values};
use crate::state::{Applied, Command, KernelState};

const GUARD_IS_LATE_US: u64 = 500_000;

#[derive(Default)]
pub(super) struct Oracle {
    /// The session at the end of the log.
    pub(super) session: KernelState,
    pub(super) plain: Values,
    pub(super) trainings: Trainings,
    pub(super) later: Later,
    pub(super) past: Past,
    /// The dictionary at each version after the empty one.
    pub(super) versions: BTreeMap<u64, Values>,
    /// The cells whose change the log has taken.
    pub(super) finished: BTreeSet<String>,
    /// The cells whose code has begun.
    pub(super) begun: BTreeSet<String>,
    /// The consoles' cells that have begun outside the log, each with its epoch.
    pub(super) beside: BTreeMap<String, nbos_protocol::Epoch>,
    /// When the log last granted a permit.
    pub(super) permitted_at: u64,
    /// The cells that their user has interrupted while a standby waited for them.
    pub(super) interrupted: BTreeSet<String>,
}

impl World {
    /// The log has taken this command.
    pub(super) fn check_commit(&mut self, command: &Command) {
        let oracle = &mut self.oracle;
        let summary = |it: &KernelState| {
            (
                it.epoch(),
                it.executor(),
                it.version(),
                it.cells(),
                it.running().cloned(),
            )
        };
        let before = summary(&oracle.session);
        let applied = oracle.session.apply(command);
        assert!(
            epoch_of(command) >= before.0 || summary(&oracle.session) == before,
            "an old epoch changed the session: {command:?}"
        );
        assert!(
            !matches!(applied, Applied::Outdated { .. }),
            "a cell ran on an older state"
        );
        let cell = before.4.as_ref().map(|cell| &*cell.msg_id);
        self.check_history(command, applied, before.2, cell);
        let is_postponed = self.check_postponed(command, applied, cell);
        if !is_postponed {
            self.check_save_points(command, applied, cell);
        }
        let oracle = &mut self.oracle;
        if let (Command::CellFinished(cell), Applied::Finished { .. }) = (command, applied) {
            let id = before.4.expect("it was running").msg_id;
            if super::status_of(&cell.reply) == "ok" && !is_postponed && !is_magic(&self.codes[&id]) {
                values::run(&self.codes[&id], &id, &mut oracle.plain);
            }
            assert!(oracle.finished.insert(id), "a cell has two results");
        }
        oracle.versions.insert(oracle.session.version().0, oracle.plain.clone());
        let held = values_of(&oracle.session, &self.contents);
        assert_eq!(held, oracle.plain, "the log has lost, doubled or changed a value");
    }

    /// Comes after each step of a core.
    pub(super) fn check_node(&self, index: usize) {
        let (host, node) = (HOSTS[index], &self.nodes[index]);
        let Some(python) = &node.child else {
            return;
        };
        let version = node.core.state().version().0;
        if version > 0
            && node.core.child_is_current()
            && !node.core.turn.has_begun()
            && !node.core.passes.have_postponed()
        {
            let plain = &self.oracle.versions[&version];
            let is_right =
                |(name, value): (&String, &String)| plain.get(name).is_some_and(|it| it == value || value == ARRIVING);
            assert!(
                python.values.len() == plain.len() && python.values.iter().all(is_right),
                "the process on {host} has {:?}, and version {version} is {plain:?}",
                python.values
            );
        }
        if let Some(request) = python.running() {
            let needs = gpus_in(&code_of(request));
            assert!(
                node.gpus.held() >= needs,
                "code runs on {host} without its {needs} GPUs"
            );
            // A guard may stop a process a little late.
            let works = |other: &&Node| other.runs_code() && !other.is_paused(self.now - GUARD_IS_LATE_US);
            let runners = self.nodes.iter().filter(works);
            assert!(runners.count() <= 1, "two executors run code");
        }
    }

    /// A replica that offers to end its actors would lose nothing by that, and would go on sleeping at its next start.
    pub(super) fn check_hibernation(&mut self, index: usize) {
        self.counts.note("a replica offered to hibernate", true);
        let node = &self.nodes[index];
        assert!(node.child.is_none() && node.gpus.held() == 0 && node.slept.is_some());
    }

    /// The values of a replica that has applied something are those of its version.
    pub(super) fn check_replica(&self, index: usize) {
        let state = self.nodes[index].core.state();
        let held = values_of(state, &self.contents);
        assert_eq!(
            held,
            self.oracle.versions[&state.version().0],
            "the replica on {} differs",
            HOSTS[index]
        );
        self.check_points(index);
    }

    /// Comes after chunks were dropped or a replica has left.
    pub(super) fn check_chunks(&self) {
        for chunk in self.oracle.session.manifest().blobs() {
            let is_kept = self
                .nodes
                .iter()
                .any(|node| node.replica.is_some() && node.chunks.contains_key(&chunk));
            assert!(
                is_kept,
                "invariant 15: no replica's host has {:?}",
                self.contents[&chunk]
            );
        }
    }
}

fn values_of(state: &KernelState, contents: &BTreeMap<BlobId, String>) -> Values {
    values_in(state.manifest().in_order(), contents)
}

pub(super) fn values_in(groups: Vec<&Group>, contents: &BTreeMap<BlobId, String>) -> Values {
    let groups = groups.into_iter();
    let variables = groups.filter(|group| ![HIDDEN, SEEN].contains(&group.key.as_str()) && !group.key.starts_with('@'));
    variables
        .map(|group| (group.key.clone(), value(group, contents)))
        .collect()
}

fn epoch_of(command: &Command) -> nbos_protocol::Epoch {
    match command {
        Command::CellStarted(it) => it.epoch,
        Command::CellFinished(it) => it.epoch,
        Command::CellAborted(it) => it.epoch,
        Command::ExecutorChanged(it) => it.epoch,
        Command::Restarted(it) => it.epoch,
        Command::CellSuspended(it) => it.epoch,
        Command::ResumeRefused(epoch) => *epoch,
        Command::StateScrubbed(it) => it.epoch,
        Command::PermitRenewed(it) => it.after.epoch,
        Command::PermitRevoked(it) => it.epoch,
        Command::GapsTold(it) => it.epoch,
        Command::LossTold(_) => nbos_protocol::Epoch::default(),
        Command::HistoryTrimmed(it) => it.epoch.unwrap_or_default(),
        Command::Seeded(_) => unreachable!("this kernel has no origin"),
    }
}
