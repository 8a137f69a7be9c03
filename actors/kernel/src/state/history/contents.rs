//! The session at a point: which groups go back, and which entries it had then.

use std::collections::BTreeMap;

use nbos_protocol::Version;
use nbos_protocol::internal::{Gaps, Pin, Unfinished};
use nbos_python::Group;

use super::Entry;
use crate::state::{Behind, KernelState, Record, SavePoint, Stale};

/// How the keys begin of the inputs, and of the data that belong to them or to the process. Functions are compiled again from the inputs.
const OF_ERA: [&str; 5] = ["@in:", "@ipython.db", "@sources", "@python", "@gpu.askers"];

/// How the keys begin of files, packages, breakpoints, and the records of what processes do now.
const CARRIED: [&str; 9] = [
    "@check.",
    "@file",
    "@package:",
    "@packed:",
    "@debugger",
    "@work",
    "@written",
    "@durable",
    "@untold",
];

/// The time that a group's value belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// The group goes back with every checkout.
    Version,
    /// The group goes back only with a checkout that passes a restart.
    Era,
    /// The group has no history.
    Carried,
}

/// All that a checkout of a point would give the session.
pub(crate) struct Contents<'a> {
    /// In the order in which a fresh process applies them.
    pub groups: Vec<&'a Group>,
    pub pinned: &'a [Pin],
    pub execution_count: u64,
    pub unfinished: Option<Unfinished>,
}

impl Lifetime {
    pub(super) fn of(key: &str) -> Self {
        let is_among = |prefixes: &[&str]| key.starts_with('@') && prefixes.iter().any(|it| key.starts_with(it));
        if is_among(&OF_ERA) {
            Self::Era
        } else if is_among(&CARRIED) {
            Self::Carried
        } else {
            Self::Version
        }
    }
}

impl<'a> Contents<'a> {
    /// All that the records of this state say that it lacks.
    pub(crate) fn gaps(&self) -> Gaps {
        let mut own = Gaps::default();
        own.cells.extend(self.record::<Behind>().map(|it| it.cells()));
        own.stale = self.record::<Stale>().unwrap_or_default().variables;
        own.unfinished.clone_from(&self.unfinished);
        let mut gaps = self.record::<Gaps>().unwrap_or_default();
        gaps.is_pending = false;
        gaps.add(own);
        gaps
    }

    pub(super) fn record<R: Record>(&self) -> Option<R> {
        R::among(self.groups.iter().copied())
    }

    pub(super) fn by_key(&self) -> BTreeMap<&'a str, &'a Group> {
        let groups = self.groups.iter().copied();
        groups.map(|group| (group.key.as_str(), group)).collect()
    }

    /// The groups of these contents that the others lack or have with other bytes.
    pub(super) fn unlike(&self, others: &Contents<'_>) -> Vec<&'a Group> {
        let others = others.by_key();
        let is_there = |group: &Group| {
            let other = others.get(group.key.as_str());
            other.is_some_and(|other| std::ptr::eq(*other, group) || **other == *group)
        };
        self.groups.iter().copied().filter(|group| !is_there(group)).collect()
    }
}

impl KernelState {
    /// The session at a point, or as it is now. None when the point is not kept.
    pub(crate) fn contents_at(&self, point: Option<Version>) -> Option<Contents<'_>> {
        let Some(version) = point else {
            return Some(Contents {
                groups: self.manifest.in_order(),
                pinned: &self.pinned,
                unfinished: unfinished(self.manifest.groups.values()),
                execution_count: self.execution_count,
            });
        };
        let history = self.history();
        let point = history.get(version)?;
        let other_era = history.eras.get(&point.era);
        let live = self.manifest.groups.values();
        let live = live.filter(|entry| match Lifetime::of(&entry.group.key) {
            Lifetime::Version => entry.changed <= version,
            Lifetime::Era => other_era.is_none(),
            Lifetime::Carried => true,
        });
        let old = history.points.range(version..).flat_map(|(_, later)| &later.old);
        let old = old.filter(|entry| entry.changed <= version);
        let of_era = other_era.into_iter().flat_map(|era| &era.entries);
        Some(Contents {
            unfinished: unfinished(live.clone().chain(old.clone())),
            groups: Entry::in_order(live.chain(old).chain(of_era)),
            pinned: &point.pinned,
            execution_count: other_era.map_or(self.execution_count, |era| era.execution_count),
        })
    }
}

/// A save point stays in the session until its cell has ended. The state is at that point for as long as no variable has changed since.
fn unfinished<'a>(mut entries: impl Iterator<Item = &'a Entry> + Clone) -> Option<Unfinished> {
    // A checkout or an image that brings a save point says in its `Gaps` whether it is there.
    let save = entries
        .clone()
        .find(|it| it.group.key == SavePoint::KEY && !it.is_restored)?;
    let is_there = entries.all(|entry| entry.group.names.is_empty() || entry.changed <= save.changed);
    SavePoint::among([&save.group])
        .filter(|_| is_there)
        .map(SavePoint::unfinished)
}
