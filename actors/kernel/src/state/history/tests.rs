//! The history on its own, beside a list of whole copies.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use nbos_objects::{BlobId, Buffer};
use nbos_protocol::{JupyterMessage, Level, Version};
use nbos_python::Group;
use proptest::prelude::*;

use super::*;
use crate::state::{Applied, CellFinished, CellStarted, Command, Delta, Executor, KernelState, Restarted};

const EXECUTOR: Executor = Executor {
    replica: 1,
    incarnation: 1,
    life: 1,
};

/// Each letter of `names` is a variable. A value above 0 is a chunk of 100 bytes.
fn group(names: &str, value: u8) -> Group {
    let is_setting = names.starts_with('@');
    let buffer = Buffer {
        size: 100,
        chunks: vec![BlobId::of(&[value])],
    };
    Group {
        key: if is_setting { names } else { &names[..1] }.to_owned(),
        names: names.chars().filter(|_| !is_setting).map(String::from).collect(),
        rank: 3,
        inline: vec![value].into(),
        buffers: (value > 0).then_some(buffer).into_iter().collect(),
    }
}

fn point(state: &KernelState, cause: Cause, points: usize) -> Option<NewPoint> {
    let mut room = Room::for_chunks(u64::MAX);
    room.points = points;
    let keep_from = state.history().keep_from(room).unwrap_or_default();
    Some(NewPoint {
        cause,
        at: 0,
        keep_from,
    })
}

fn run(state: &mut KernelState, point: Option<NewPoint>, delta: Delta, history: Option<HistoryAct>) {
    let (seq, epoch) = (state.cells().next(), state.epoch().next());
    let started = Command::CellStarted(CellStarted {
        msg_id: format!("cell-{}", seq.0),
        header: Bytes::new(),
        executor: EXECUTOR,
        epoch,
        gpus: 0,
        point,
    });
    let finished = Command::CellFinished(Box::new(CellFinished {
        seq,
        epoch,
        base: Some(state.version()),
        reply: JupyterMessage::default(),
        outputs: Vec::new(),
        delta,
        history,
    }));
    for command in [started, finished] {
        assert_eq!(Command::decode(&command.encode_at(Level::RULES)).as_ref(), Ok(&command));
        let command = Command::decode(&command.encode_at(Level::GAPS)).expect("a command reads back");
        assert_ne!(state.apply(&command), Applied::Stale);
    }
}

fn cell(state: &mut KernelState, groups: Vec<Group>, points: usize) {
    let delta = Delta {
        groups,
        execution_count: state.execution_count() + 1,
        ..Delta::default()
    };
    let point = point(state, Cause::Cell(CellNote::default()), points);
    run(state, point, delta, None);
}

fn restart(state: &mut KernelState) {
    let (epoch, point) = (state.epoch().next(), point(state, Cause::Restart, usize::MAX));
    let executor = EXECUTOR;
    state.apply(&Command::Restarted(Restarted { epoch, executor, point }));
}

fn checkout(state: &mut KernelState, point: Version) -> Report {
    let difference = state.difference_to(point, 0).expect("the point is kept");
    let act = HistoryAct::Checkout(difference.checkout);
    run(state, None, difference.delta, Some(act));
    difference.report
}

/// The groups that go back.
fn copy(state: &KernelState, point: Option<Version>) -> BTreeMap<String, Group> {
    let groups = state.contents_at(point).expect("the point is kept").groups.into_iter();
    let groups = groups.filter(|group| Lifetime::of(&group.key) == Lifetime::Version);
    groups.map(|group| (group.key.clone(), group.clone())).collect()
}

proptest! {
    #[test]
    fn points_stay_whole_and_nothing_else_stays(steps in prop::collection::vec((0_u8..12, 0_usize..8, 0_u8..6), 1..50)) {
        let (mut state, mut copies) = (KernelState::default(), BTreeMap::new());
        for (kind, index, value) in steps {
            copies.insert(state.version(), copy(&state, None));
            let chosen = state.history().points().nth_back(index).map(|(version, _)| version);
            let (name, at) = (format!("m{}", value % 3), 0);
            match (kind, chosen) {
                (0, _) => restart(&mut state),
                (1 | 2, Some(point)) => {
                    checkout(&mut state, point);
                    prop_assert_eq!(&copy(&state, None), &copies[&point], "invariant 14");
                }
                (3, point) => {
                    let point = point.unwrap_or_else(|| state.version());
                    run(&mut state, None, Delta::default(), Some(HistoryAct::Mark { name, point, at }));
                }
                (4, point) => {
                    let act = HistoryAct::Forget { marks: vec![name], points: point.into_iter().collect() };
                    run(&mut state, None, Delta::default(), Some(act));
                }
                (5, _) => {
                    let room = u64::from(value) * 50;
                    let keep_from = state.history().keep_from(Room::for_chunks(room)).unwrap_or_default();
                    state.apply(&Command::HistoryTrimmed(HistoryTrimmed { epoch: None, keep_from }));
                    prop_assert!(state.history().spare().chunks <= room);
                }
                _ => {
                    let names = ["a", "b", "ab", "c", "bc", "d", "@environ", "@place:p"][index];
                    cell(&mut state, vec![group(names, value), group("@in:0", 0)], 2 + usize::from(value));
                }
            }
            let mut needed: BTreeSet<BlobId> = BTreeSet::new();
            for point in state.history().points().map(|(version, _)| Some(version)).chain([None]) {
                let held = copy(&state, point);
                prop_assert!(point.is_none_or(|point| held == copies[&point]), "invariant 13");
                needed.extend(held.values().flat_map(Group::chunks));
            }
            prop_assert_eq!(state.manifest().kept_bytes(), 100 * needed.len() as u64);
            prop_assert_eq!(state.manifest().blobs(), needed, "invariant 15");
            // A snapshot counts all bytes anew.
            for (level, format) in [(Level::RULES, 3), (Level::GAPS, 4)] {
                let bytes = state.encode_at(level);
                prop_assert_eq!((bytes[1], &KernelState::decode(&bytes).expect("a snapshot reads back")), (format, &state));
            }
        }
    }
}

#[test]
fn undo_follows_parents_and_skips_outputs() {
    let mut state = KernelState::default();
    let output = Group {
        key: "_3".to_owned(),
        names: vec!["_3".to_owned()],
        ..group("x", 0)
    };
    for groups in [
        vec![group("a", 1)],
        vec![group("a", 2)],
        vec![output, group("@last", 0)],
    ] {
        cell(&mut state, groups, 9);
    }
    let targets = [1, 2, 3].map(|cells| state.undo_target(cells).ok());
    assert_eq!(targets, [Some(Version(1)), Some(Version(0)), None]);
    let report = checkout(&mut state, Version(1));
    assert_eq!((report.changed, report.removed), (vec!["a".to_owned()], vec![]));
    assert!(!report.fresh);
    assert_eq!(state.undo_target(1).ok(), Some(Version(0)));
    checkout(&mut state, Version(3));
    assert_eq!(
        state.undo_target(1).ok(),
        Some(Version(1)),
        "the way back is the old one"
    );
}

#[test]
fn a_peak_of_gpu_memory_is_no_change_to_undo_and_needs_no_new_process() {
    let mut state = KernelState::default();
    let peaks = |value| group("@torch.cuda.peaks", value);
    for groups in [vec![group("a", 1), peaks(1)], vec![group("a", 2)], vec![peaks(2)]] {
        cell(&mut state, groups, 9);
    }
    assert_eq!(state.undo_target(1).ok(), Some(Version(1)));
    assert!(!checkout(&mut state, Version(1)).fresh);
}

#[test]
fn inputs_go_on_and_come_back_only_across_a_restart() {
    let mut state = KernelState::default();
    let inputs = |state: &KernelState| {
        (
            state.manifest().get("@in:0").unwrap().group.inline[0],
            state.execution_count(),
        )
    };
    for number in 1..=3 {
        cell(&mut state, vec![group("a", number), group("@in:0", number)], 9);
    }
    checkout(&mut state, Version(2));
    assert_eq!(inputs(&state), (3, 3));
    restart(&mut state);
    cell(&mut state, vec![group("@in:0", 7), group("@package:six", 0)], 9);
    let left = state.version();
    let report = checkout(&mut state, Version(1));
    assert_eq!((report.fresh, report.packages), (true, vec!["six".to_owned()]));
    assert_eq!(inputs(&state), (3, 3));
    assert!(state.manifest().get("@package:six").is_some());
    assert!(checkout(&mut state, left).fresh);
    assert_eq!(inputs(&state), (7, 1));
}

#[test]
fn a_mark_counts_against_the_quota_by_its_distinct_chunks() {
    let mut state = KernelState::default();
    cell(&mut state, vec![group("a", 1), group("b", 2)], 9);
    let (name, point, at) = ("m".to_owned(), state.version(), 0);
    run(
        &mut state,
        None,
        Delta::default(),
        Some(HistoryAct::Mark { name, point, at }),
    );
    for value in 3..6 {
        cell(&mut state, vec![group("a", value)], 9);
    }
    assert_eq!(state.manifest().kept_bytes(), 500);
    assert_eq!(state.manifest().stored_bytes_after(&[], &[]), 300);
    assert_eq!(state.manifest().stored_bytes_after(&[group("b", 9)], &[]), 400);
}
