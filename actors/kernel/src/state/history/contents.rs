//! The session at a point: which groups go back, and which entries it had then.

use std::collections::BTreeMap;

use nbos_protocol::{Pinned, Version};
use nbos_python::Group;

use super::Entry;
use crate::state::KernelState;

/// How the keys begin of the inputs, and of the data that belong to them or to the process. Functions are compiled again from the inputs.
const OF_ERA: [&str; 5] = ["@in:", "@ipython.db", "@sources", "@python", "@gpu.askers"];

/// How the keys begin of files, packages, breakpoints, and the records of what processes do now.
const CARRIED: [&str; 7] = [
    "@file",
    "@package:",
    "@packed:",
    "@debugger",
    "@work",
    "@written",
    "@durable",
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
    pub pinned: &'a [Pinned],
    pub execution_count: u64,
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
            groups: Entry::in_order(live.chain(old).chain(of_era)),
            pinned: &point.pinned,
            execution_count: other_era.map_or(self.execution_count, |era| era.execution_count),
        })
    }
}
