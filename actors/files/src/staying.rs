//! Files whose newest version is on one node alone.
//!
//! The index keeps the last version that was copied, under a name that no path has. Other nodes have that version in the file's place,
//! and tell everybody who could take it for the newest.

use std::collections::BTreeMap;
use std::path::Path;

use nbos_protocol::internal::{CodedError, ErrorCode};

use crate::entry::{Entry, Kind, Stamp};
use crate::files::{Files, MOST_NAMED};
use crate::index::{Change, Index, Known};
use crate::name::Name;
use crate::publish::shown;

/// Files of one directory that a session lists because they are on one host alone.
const MOST_STAYING: usize = 100;

impl Files {
    /// The files below a directory that are on one host alone, by their paths from there, with that host.
    pub fn staying(&self, folder: &Path) -> Vec<(String, String)> {
        let index = self.0.index.mirror.read();
        let staying = index.staying(&self.name(folder)).into_iter();
        let staying = staying.map(|(name, host)| (shown(&self.path(name), folder), host.to_owned()));
        staying.take(MOST_STAYING).collect()
    }

    /// The notices for a cell in this directory.
    pub(crate) fn news_of_staying(&self, folder: &Path) -> Vec<CodedError> {
        let (mut older, mut away, code) = (Vec::new(), Vec::new(), ErrorCode::CellHasOlderFile);
        for (name, host) in self.staying_at(folder) {
            let path = shown(&self.path(&name), folder);
            if self.has_older(&name) {
                older.push(code.error(format!(
                    "this host has an older version of '{path}': the newest stayed on {host}"
                )));
            } else if host != self.host() && away.len() < MOST_NAMED {
                away.push(ErrorCode::FileNotHere.error(format!(
                    "'{path}' is on host {host} alone: a cell whose code names it runs there, if the session can"
                )));
            }
        }
        let more = older.len().saturating_sub(MOST_NAMED);
        older.truncate(MOST_NAMED);
        older.extend((more > 0).then(|| code.error(format!("this host has older versions of {more} more files"))));
        [older, away].concat()
    }

    /// The files at or below a path that are on one node alone, with that node.
    pub(crate) fn staying_at(&self, path: &Path) -> Vec<(Name, String)> {
        let (index, name) = (self.0.index.mirror.read(), self.name(path));
        if let Some(Kind::Stays(host)) = index.get(&name).map(|known| &known.entry.kind) {
            return vec![(name, host.clone())];
        }
        let below = index.staying(&name).into_iter();
        below.map(|(name, host)| (name.clone(), host.to_owned())).collect()
    }

    /// Whether this disk has a version of the file that a writer on another disk has replaced.
    pub(crate) fn has_older(&self, name: &Name) -> bool {
        let known = self
            .0
            .index
            .mirror
            .read()
            .get(name)
            .filter(|known| !known.before.is_empty())
            .cloned();
        known.is_some_and(|known| {
            let is_older = |found| !known.entry.stamp.is(found) && known.before.iter().any(|old| old.is(found));
            self.stamp_here(name).is_some_and(is_older) && !self.sees(&known.mark)
        })
    }

    /// Puts the last copied version in the place of one that has stayed on another disk.
    pub(crate) fn fall_back(&self, name: &Name, known: &mut Known) {
        let Kind::Stays(host) = &known.entry.kind else { return };
        let is_newest = |found| known.entry.stamp.is(found) || *host == self.host();
        if !self.sees(&known.mark)
            && !self.stamp_here(name).is_some_and(is_newest)
            && let Some(copy) = last_copy(&self.0.index.mirror.read(), name)
        {
            known.entry = copy.clone();
        }
    }

    fn stamp_here(&self, name: &Name) -> Option<Stamp> {
        let found = Entry::at(&self.path(name)).ok()??;
        found.has_content().then_some(found.stamp)
    }
}

/// The newest version of a file whose content the cluster has.
pub(crate) fn last_copy<'a>(index: &'a Index, name: &Name) -> Option<&'a Entry> {
    let known = index.get(name)?;
    let entry = match known.entry.kind {
        Kind::Stays(_) => &index.get(&name.of_last_copy())?.entry,
        _ => &known.entry,
    };
    // A node of an earlier release changes a file without a look at its copy, which may thus be of a forgotten version.
    let is_version = entry.stamp == known.entry.stamp || known.before.last() == Some(&entry.stamp);
    (entry.has_content() && is_version).then_some(entry)
}

/// Completes changes, so that a file keeps its last copy for as long as it stays, also under a new name. Pure.
pub(crate) fn with_last_copies(index: &Index, changes: Vec<Change>) -> Vec<Change> {
    let gone = changes.iter().filter(|change| change.entry.kind == Kind::Gone);
    let moved = gone.filter_map(|Change { name, .. }| Some((index.get(name)?.entry.stamp, last_copy(index, name)?)));
    let moved: BTreeMap<Stamp, &Entry> = moved.collect();
    let mut all = Vec::new();
    for change in changes {
        let (name, mut copy) = (change.name.of_last_copy(), None);
        if matches!(change.entry.kind, Kind::Stays(_)) {
            copy = last_copy(index, &change.name);
            if let (None, Some(&entry)) = (copy, moved.get(&change.entry.stamp)) {
                // The copy becomes an earlier version of the new name, so that hosts may replace and delete it.
                all.push(Change {
                    entry: entry.clone(),
                    ..change.clone()
                });
                copy = Some(entry);
            }
        }
        all.push(change);
        if copy.is_some() || index.get(&name).is_some() {
            all.push(Change {
                name,
                entry: copy.cloned().unwrap_or_default(),
                had: u64::MAX,
            });
        }
    }
    all
}
