//! The session's history in the oracle: invariants 13 to 15, and the bugs that schedules must catch.
//!
//! Each host has bounds of its own, as during a change of `cluster.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nbos_objects::BlobId;
use nbos_protocol::Version;
use serde_json::Value;

use super::oracle::values_in;
use super::{HOSTS, World};
use crate::HistoryBounds;
use crate::core::tests::python::SETTING;
use crate::core::tests::values::{LIST, Values};
use crate::state::{Applied, Command, HistoryAct, KernelState, Point, Room};

/// The world plants these around the real code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core::tests) enum Bug {
    /// A replica drops points by its own bounds, and not as the command says.
    TrimsByOwnSetting,
    /// A request for a checkout is sent again under another id.
    UndoTwice,
    /// A collection counts only the chunks of the present state.
    SummaryForgetsHistory,
    /// A sweep takes its replica for up to date.
    SweepsAhead,
}

#[derive(Default)]
pub(super) struct Past {
    /// The kept points after each entry of the log.
    points: Vec<Vec<Version>>,
    marks: BTreeMap<String, Version>,
    /// The versions that checkouts have left.
    left: Vec<Version>,
    /// The requests whose checkout the log has taken.
    acted: BTreeSet<String>,
    /// The cells that checkouts have taken back.
    undone: BTreeSet<String>,
}

/// The bounds on the host with this index. A chunk has 100 bytes.
pub(super) fn bounds_on(index: usize, common: HistoryBounds) -> HistoryBounds {
    HistoryBounds {
        points: common.points + index as u32,
        ..common
    }
}

pub(super) fn bounds_of(seed: u64) -> HistoryBounds {
    HistoryBounds {
        points: 1 + (seed % 5) as u32,
        asleep_points: 1,
        old_at_least: [0, 250, 1_000][(seed / 5 % 3) as usize],
        ..HistoryBounds::default()
    }
}

impl World {
    pub(in crate::core::tests) fn with(mut self, bug: Bug) -> Self {
        self.bug = Some(bug);
        self
    }

    /// The code of the cell with this number, in place of the usual. In one seed of three, a third of the cells are magics of the history.
    pub(super) fn choose_history(&mut self, cell: usize, usual: String) -> String {
        if self.seed % 3 != 1 || cell < 2 || self.gentle {
            return usual;
        }
        let code = match self.chance.below(24) {
            0..3 => "%undo --force",
            3 => "%undo 2",
            4 => "%redo --force",
            5 | 6 => "%mark here",
            7 => "%checkout here --force",
            8 => ["%forget", "%forget here"][cell % 2],
            9..12 => return format!("{usual} {SETTING}"),
            _ => return usual,
        };
        code.to_owned()
    }

    /// The id under which the gateway sends a request.
    pub(super) fn id_for(&mut self, id: &str) -> String {
        if self.bug != Some(Bug::UndoTwice) || !self.oracle.past.acted.contains(id) {
            return id.to_owned();
        }
        self.codes.insert(format!("{id}+"), self.codes[id].clone());
        format!("{id}+")
    }

    /// The log has taken a command on top of version `base`, while this cell ran. Gives the dictionary the values of a checkout's point.
    pub(super) fn check_history(&mut self, command: &Command, applied: Applied, base: Version, cell: Option<&str>) {
        let (oracle, counts) = (&mut self.oracle, &mut self.counts);
        let points: Vec<Version> = oracle.session.history().points().map(|it| it.0).collect();
        let is_trim = matches!(command, Command::HistoryTrimmed(_));
        counts.note(
            "points made room",
            is_trim && oracle.past.points.last() != Some(&points),
        );
        oracle.past.points.push(points);
        let (Command::CellFinished(end), Applied::Finished { .. }, Some(cell)) = (command, applied, cell) else {
            return;
        };
        let (past, code) = (&mut oracle.past, &self.codes[cell]);
        match &end.history {
            Some(HistoryAct::Mark { name, .. }) => drop(past.marks.insert(name.clone(), base)),
            Some(HistoryAct::Forget { .. }) => past.marks.retain(|name, _| !code.ends_with(name.as_str())),
            Some(HistoryAct::Checkout(checkout)) => {
                let is_first = past.acted.insert(cell.trim_end_matches('+').to_owned());
                assert!(is_first, "invariant 14: the request {cell} has acted twice");
                assert!(oracle.session.version() > base, "invariant 14: versions only rise");
                let metadata: Value = serde_json::from_slice(&end.reply.metadata).expect("JSON");
                let named = metadata["nbos"]["history"]["point"].as_str();
                let point = named.and_then(Point::version_in).expect("the reply names its point");
                let then = oracle.versions.get(&point.0).cloned().unwrap_or_default();
                let (cells_now, cells_then) = (cells_in(&oracle.plain), cells_in(&then));
                let is_right = match code.split(' ').next() {
                    Some("%undo") => cells_now.starts_with(&cells_then),
                    Some("%redo") => past.left.contains(&point),
                    _ => past.marks.get("here") == Some(&point),
                };
                assert!(is_right, "invariant 14: `{code}` has led to {cells_then:?}");
                past.left.push(base);
                past.undone.extend(cells_now.iter().cloned());
                past.undone.retain(|cell| !cells_then.contains(cell));
                oracle.plain = then;
                counts.note("a cell was undone", cells_then.len() < cells_now.len());
                counts.note("a checkout needed new processes", checkout.is_fresh);
                let mut groups = end.delta.groups.iter();
                counts.note("a checkout brought chunks", groups.any(|it| !it.buffers.is_empty()));
            }
            None => {}
        }
        assert_eq!(oracle.session.history().marks(), &past.marks, "a mark is lost");
    }

    /// Whether the session still has the effect of a cell that has ended well.
    pub(super) fn is_in_effect(&self, id: &str) -> bool {
        !is_magic(&self.codes[id]) && !self.oracle.past.undone.contains(id)
    }

    /// The command as this replica applies it.
    pub(super) fn as_applied_by(&self, node: usize, command: &Arc<Command>) -> Arc<Command> {
        let (Some(Bug::TrimsByOwnSetting), Command::CellStarted(started)) = (self.bug, &**command) else {
            return Arc::clone(command);
        };
        let (mut started, mut room) = (started.clone(), Room::for_chunks(u64::MAX));
        room.points = bounds_on(node, self.settings.history).points as usize - 1;
        if let Some(point) = started.point.as_mut().filter(|_| !self.nodes[node].core.acting_here()) {
            let history = self.nodes[node].core.state().history();
            point.keep_from = history.keep_from(room).unwrap_or_default();
        }
        Arc::new(Command::CellStarted(started))
    }

    /// Comes after a replica has applied something.
    pub(super) fn check_points(&self, index: usize) {
        let (host, node) = (HOSTS[index], &self.nodes[index]);
        let state = node.core.state();
        let points: Vec<Version> = state.history().points().map(|it| it.0).collect();
        let agreed = &self.oracle.past.points[node.applied - 1];
        assert_eq!(&points, agreed, "invariant 13: {host} keeps other points");
        for point in points {
            let groups = state.contents_at(Some(point)).expect("it is kept").groups;
            let then = self.oracle.versions.get(&point.0).cloned().unwrap_or_default();
            let held = values_in(groups, &self.contents);
            assert_eq!(held, then, "invariant 13: {point:?} has changed on {host}");
        }
        assert_eq!(
            state.manifest().blobs(),
            needed_chunks(state),
            "invariant 15: the keep set of {host} is wrong"
        );
    }

    /// The chunks that a replica names to its host's collection.
    pub(super) fn keep_set(&self, node: usize) -> BTreeSet<BlobId> {
        let manifest = self.nodes[node].core.state().manifest();
        let mut chunks = manifest.blobs();
        chunks.retain(|chunk| self.bug != Some(Bug::SummaryForgetsHistory) || manifest.is_live(chunk));
        chunks
    }

    /// The chunks on this host that its replica needs.
    pub(super) fn needed_here(&self, node: usize) -> BTreeSet<BlobId> {
        let host = &self.nodes[node];
        let mut chunks = needed_chunks(host.core.state());
        chunks.retain(|chunk| host.replica.is_some() && host.chunks.contains_key(chunk));
        chunks
    }
}

pub(super) fn is_magic(code: &str) -> bool {
    code.starts_with('%') && !code.starts_with("%nbos")
}

pub(super) fn is_checkout(command: &Command) -> bool {
    matches!(command, Command::CellFinished(end) if matches!(end.history, Some(HistoryAct::Checkout(_))))
}

/// The chunks of the present state and of all points.
fn needed_chunks(state: &KernelState) -> BTreeSet<BlobId> {
    let points = state.history().points().map(|(version, _)| Some(version));
    let contents = points.chain([None]).filter_map(|point| state.contents_at(point));
    let groups = contents.flat_map(|contents| contents.groups);
    groups.flat_map(|group| group.chunks()).copied().collect()
}

fn cells_in(values: &Values) -> Vec<String> {
    let list = values.get(LIST).map_or("", String::as_str);
    list.split_terminator(',').map(str::to_owned).collect()
}
