//! The way from the present state to a point: the delta that leads there, and the words for it.

use std::collections::BTreeSet;

use bytes::Bytes;
use nbos_objects::BlobId;
use nbos_protocol::Version;
use nbos_protocol::internal::{Gaps, Pin, PinKind};
use nbos_python::{Group, about};
use serde::Serialize;

use super::contents::Contents;
use super::tally::weight;
use super::{Cause, Checkout, Lifetime, Point};
use crate::state::{Delta, KernelState, Record, Stale, Unkept};

/// The key of the group that makes a delta a checkout: `KEY` in `nbos_kernel/internal/apply/checkout.py`. The manifest never has it.
pub(crate) const CHECKOUT: &str = "@checkout";

/// How the keys begin of the groups without variables that a process can take back in place: classes, IPython's own places, figures and the
/// underscores; random generators; and records that no process holds. Of settings and of places in libraries it may not know the old values.
const IN_PLACE: [&str; 19] = [
    IMPORTS,
    "@class:",
    "@place:ipython.",
    "@place:pyplot",
    "@last",
    "@random",
    "@numpy.random",
    "@torch.random",
    "@torch.cuda.random",
    PEAKS,
    "@tensorflow.random",
    "@keras.names",
    CATEGORIES,
    "@gpus",
    "@save",
    "@behind",
    OPENED,
    Stale::KEY,
    Gaps::KEY,
];

/// How the keys begin of the groups that can change when a cell only shows a value.
const OF_OUTPUTS: [&str; 7] = [
    "@last",
    "@place:ipython.outputs",
    PEAKS,
    CATEGORIES,
    IMPORTS,
    OPENED,
    Gaps::KEY,
];

/// A process that goes on keeps its modules, and reports them again. An import that has changed a setting needs a new process, which
/// loads only the point's modules and so does not make that change again.
const IMPORTS: &str = "@modules:";

/// The shim's record of the files that variables have open. It changes with those files, which no checkout takes back.
const OPENED: &str = "@opened";

/// The table in which polars numbers its categories. Later entries leave the numbers of earlier ones as they are.
const CATEGORIES: &str = "@polars.categories";

/// The peaks of torch's memory on GPUs, which any computation can raise.
const PEAKS: &str = "@torch.cuda.peaks";

const PACKAGE: &str = "@package:";

/// The reason why an undo has no point to go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoTarget {
    TooFew,
    /// The state before one of the cells was never stored. This point is the newest before that cell.
    Unkept {
        nearest: Version,
    },
}

/// A checkout that is worked out and not yet committed.
pub(crate) struct Difference {
    pub delta: Delta,
    pub checkout: Checkout,
    pub report: Report,
}

/// `metadata.nbos.history` of a checkout's reply.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Report {
    pub point: String,
    /// The point that keeps the state before the checkout.
    pub left: String,
    pub added: Vec<String>,
    /// Of variables that share objects, at least one has changed.
    pub changed: Vec<String>,
    pub removed: Vec<String>,
    pub settings: Vec<String>,
    pub fresh: bool,
    /// Pinned variables whose objects stay as they are.
    pub kept: Vec<String>,
    /// Pinned variables whose objects are placeholders now.
    pub lost: Vec<String>,
    /// Threads, tasks and child processes that go on, and so may change variables again.
    pub work: Vec<String>,
    /// Packages that were installed since the point.
    pub packages: Vec<String>,
    /// Files are known to have changed since the point. Only hosts with disks of their own know that.
    pub files: bool,
}

/// The group that tells the log and the processes that the other groups of a delta come from the past or from another session.
pub(crate) fn checkout_marker() -> Group {
    Group {
        key: CHECKOUT.to_owned(),
        names: Vec::new(),
        rank: 0,
        inline: Bytes::new(),
        buffers: Vec::new(),
    }
}

impl Difference {
    /// The bytes of the delta in the log.
    pub(crate) fn weight(&self) -> u64 {
        self.delta.groups.iter().map(weight).sum()
    }

    /// The chunks that the present state does not have. They were settled on a majority once, but maybe of other hosts.
    pub(crate) fn old_chunks(&self, state: &KernelState) -> Vec<BlobId> {
        let chunks = self.delta.groups.iter().flat_map(Group::chunks);
        let old: BTreeSet<&BlobId> = chunks.filter(|chunk| !state.manifest.is_live(chunk)).collect();
        old.into_iter().copied().collect()
    }
}

impl KernelState {
    /// The point before the last so many cells that have changed more than their own output.
    pub(crate) fn undo_target(&self, mut cells: usize) -> Result<Version, NoTarget> {
        let history = self.history();
        let mut later = self.contents_at(None).ok_or(NoTarget::TooFew)?;
        for version in std::iter::successors(history.head(), |version| history.parent_of(*version)) {
            let (Some(earlier), Some(point)) = (self.contents_at(Some(version)), history.get(version)) else {
                break;
            };
            // A restart removes the record.
            if later.record::<Unkept>().is_some_and(|it| earlier.record() != Some(it)) {
                return Err(NoTarget::Unkept { nearest: version });
            }
            if differ_beyond_outputs(&earlier, &later, &point.cause) {
                if cells <= 1 {
                    return Ok(version);
                }
                cells -= 1;
            }
            later = earlier;
        }
        Err(NoTarget::TooFew)
    }

    /// The checkout of a point at this time. None when the point is not kept.
    pub(crate) fn difference_to(&self, version: Version, at: u64) -> Option<Difference> {
        let point = self.history().get(version)?;
        let (now, then) = (self.contents_at(None)?, self.contents_at(Some(version))?);
        let (comes, goes) = (then.unlike(&now), now.unlike(&then));
        let (keys_then, names_now, names_then) = (then.by_key(), names_in(&now), names_in(&then));
        let is_gone = |group: &Group| !keys_then.contains_key(group.key.as_str());

        let changed_settings = comes.iter().filter(|group| is_setting(&group.key));
        // A process cannot forget the seed of a generator either.
        let gone_settings = goes.iter().filter(|it| is_gone(it) && is_plain_data(&it.key));
        let own_keys = changed_settings.chain(gone_settings).map(|it| it.key.as_str());
        let shared = comes.iter().chain(&goes).copied().flat_map(about::places);
        let settings = own_keys.chain(shared.filter(|key| is_setting(key)));
        let settings: BTreeSet<&str> = settings.map(|key| &key[1..]).collect();
        // A process may hold newer values of stale variables, which no difference of stored bytes would take back.
        let is_fresh = !settings.is_empty() || point.era != self.history().era || Stale::of(self).is_some();

        let gone_keys = goes.iter().filter(|group| is_gone(group)).map(|it| it.key.as_str());
        let deleted: BTreeSet<&str> = gone_keys.chain(names_now.difference(&names_then).copied()).collect();
        let (mut pinned, kept, lost) = pinned_after(now.pinned, then.pinned, is_fresh);
        pinned.extend(now.pinned.iter().filter(|it| it.is_file()).cloned());

        let rewritten = comes.iter().flat_map(|group| &group.names).map(String::as_str);
        let since = |prefix: &'static str| {
            let groups = self.manifest.groups.iter();
            groups.filter_map(move |(key, entry)| key.strip_prefix(prefix).filter(|_| entry.changed > version))
        };
        let report = Report {
            point: Point::name(version),
            left: Point::name(self.version),
            added: listed(names_then.difference(&names_now).copied()),
            changed: listed(rewritten.filter(|name| names_now.contains(name))),
            removed: listed(names_now.difference(&names_then).copied()),
            settings: listed(settings.iter().map(|key| key.trim_start_matches("place:"))),
            fresh: is_fresh,
            kept,
            lost,
            work: if is_fresh { Vec::new() } else { self.workers() },
            packages: listed(since(PACKAGE)),
            files: since("@files").next().is_some(),
        };
        let unfinished = then.unfinished.clone().map(|cell| {
            let mut gaps = Gaps::default();
            gaps.unfinished = Some(cell);
            gaps.group()
        });
        let delta = Delta {
            groups: comes
                .into_iter()
                .cloned()
                .chain(unfinished)
                .chain([checkout_marker()])
                .collect(),
            deleted: deleted.into_iter().map(str::to_owned).collect(),
            pinned,
            execution_count: then.execution_count,
            ..Delta::default()
        };
        let checkout = Checkout {
            at,
            parent: point.parent,
            era: point.era,
            redo: [self.history().redo(), vec![self.version]].concat(),
            is_fresh,
        };
        Some(Difference {
            delta,
            checkout,
            report,
        })
    }
}

/// The pinned variables after a checkout, the names of those whose objects live on, and the names of those whose objects have ended.
fn pinned_after(now: &[Pin], then: &[Pin], is_fresh: bool) -> (Vec<Pin>, Vec<String>, Vec<String>) {
    let (mut pinned, mut kept, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    for old in then.iter().filter(|old| !old.is_file()) {
        let is_same = |it: &&Pin| it.name == old.name && it.cell == old.cell && it.type_name == old.type_name;
        let alive = now.iter().find(is_same).filter(|it| !is_fresh && !it.home.is_empty());
        if old.keeps_process_on(&old.home) {
            let names = if alive.is_some() { &mut kept } else { &mut lost };
            names.push(old.name.clone());
        }
        pinned.push(alive.cloned().unwrap_or_else(|| Pin {
            home: String::new(),
            ..old.clone()
        }));
    }
    // State inside a library is no variable, and so is not deleted.
    let of_libraries = now.iter().filter(|it| !is_fresh && it.kind == PinKind::Library);
    for new in of_libraries.filter(|new| then.iter().all(|old| old.name != new.name)) {
        kept.push(new.name.clone());
        pinned.push(new.clone());
    }
    (pinned, kept, lost)
}

/// Whether the cell after a point has changed more than its own output.
fn differ_beyond_outputs(earlier: &Contents<'_>, later: &Contents<'_>, cause: &Cause) -> bool {
    // A variable that is shown joins the group of its output, which then has other bytes.
    let shown = match cause {
        Cause::Cell(cell) if cell.only_shows => Some(&cell.line),
        _ => None,
    };
    let counts = |group: &Group| is_beyond_outputs(group) && shown.is_none_or(|it| !group.names.contains(it));
    // The record also goes when its user has heard of it, which changes no variable.
    let gone = earlier.unlike(later).into_iter();
    let gone = gone.filter(|group| group.key != Stale::KEY);
    gone.chain(later.unlike(earlier)).any(counts)
}

/// Whether a cell that changes this group has done more than show a value.
pub(crate) fn is_beyond_outputs(group: &Group) -> bool {
    match group.names.is_empty() {
        true => Lifetime::of(&group.key) == Lifetime::Version && !OF_OUTPUTS.iter().any(|it| group.key.starts_with(it)),
        false => !group.names.iter().all(|it| is_output(it)),
    }
}

/// A pinned variable may have no group.
fn names_in<'a>(contents: &Contents<'a>) -> BTreeSet<&'a str> {
    let pinned = contents.pinned.iter().filter(|it| is_variable(it)).map(|it| &it.name);
    let names = contents.groups.iter().copied().flat_map(|group| &group.names);
    names.chain(pinned).map(String::as_str).collect()
}

fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let names: BTreeSet<&str> = names.into_iter().filter(|name| !is_output(name)).collect();
    names.into_iter().map(str::to_owned).collect()
}

fn is_variable(pinned: &Pin) -> bool {
    matches!(pinned.kind, PinKind::Object | PinKind::Autograd)
}

/// IPython keeps the value that cell 7 has shown as `_7`.
fn is_output(name: &str) -> bool {
    name.strip_prefix('_').is_some_and(|it| it.parse::<u64>().is_ok())
}

fn is_setting(key: &str) -> bool {
    key.starts_with('@') && Lifetime::of(key) == Lifetime::Version && !IN_PLACE.iter().any(|it| key.starts_with(it))
}

/// A setting, or a random generator.
fn is_plain_data(key: &str) -> bool {
    is_setting(key) || key.starts_with('@') && key.ends_with("random") && !key.contains(':')
}
