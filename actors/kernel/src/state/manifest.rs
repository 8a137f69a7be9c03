//! The namespace manifest: which bytes rebuild the session's Python state.
//!
//! A *group* is a co-variable (names whose objects share mutable state) or a piece of ambient state (key `@…`). A group in
//! a delta is always complete, so it replaces every group it overlaps.

use std::collections::{BTreeMap, BTreeSet};

use nbos_objects::BlobId;
use nbos_protocol::Version;
use nbos_python::Group;
use serde::{Deserialize, Serialize};

use super::Delta;
use super::history::{CHECKOUT, History};

/// How the keys of installed packages begin (`KEY_PREFIX` in `nbos_kernel/packages/parcel.py`), and those of files in the state of earlier
/// versions. The files of packages are groups on request.
const FILES: [&str; 2] = ["@file:", "@package:"];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(super) groups: BTreeMap<String, Entry>,
    /// Takes the entries that changes replace.
    pub(super) history: History,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The change that brought it.
    pub changed: Version,
    /// Position among the groups of that change; ties in `changed` are broken by it.
    pub(super) position: u64,
    pub group: Group,
    /// A checkout has brought it, so files may have changed since its objects were captured.
    pub is_restored: bool,
}

impl Entry {
    /// The groups in the order in which a fresh process applies them.
    pub(super) fn in_order<'a>(entries: impl Iterator<Item = &'a Self>) -> Vec<&'a Group> {
        let mut entries: Vec<&Self> = entries.collect();
        entries.sort_by_key(|entry| (entry.group.rank, entry.changed, entry.position));
        entries.into_iter().map(|entry| &entry.group).collect()
    }
}

impl Manifest {
    /// Takes over a delta. `newly_pinned` names lose the group they had: what it holds is of the past.
    pub(super) fn merge(&mut self, changed: Version, delta: &Delta, newly_pinned: &[String]) {
        let is_restored = delta.groups.iter().any(|group| group.key == CHECKOUT);
        // A checkout brings only the groups that differ.
        let newly_pinned = if is_restored { &[] } else { newly_pinned };
        // A group with the names that it had overlaps no other, so most cells need no look at the rest of the session.
        let is_regrouped = |group: &&Group| self.get(&group.key).is_none_or(|old| old.group.names != group.names);
        let gone: BTreeSet<&str> = delta
            .deleted
            .iter()
            .chain(delta.groups.iter().filter(is_regrouped).flat_map(|group| &group.names))
            .chain(newly_pinned)
            .map(String::as_str)
            .collect();
        if !gone.is_empty() {
            self.retire(|group| {
                gone.contains(group.key.as_str()) || group.names.iter().any(|name| gone.contains(name.as_str()))
            });
        }
        for (position, group) in delta.groups.iter().filter(|group| group.key != CHECKOUT).enumerate() {
            let entry = Entry {
                changed,
                position: position as u64,
                group: group.clone(),
                is_restored,
            };
            self.history.tally.add_live(group);
            if let Some(replaced) = self.groups.insert(group.key.clone(), entry) {
                self.history.retire(replaced);
            }
        }
    }

    /// Gives a group that is there other bytes.
    pub(super) fn amend(&mut self, group: Group) {
        if let Some(entry) = self.groups.get_mut(&group.key) {
            self.history.tally.add_live(&group);
            self.history.tally.remove_live(&entry.group);
            entry.group = group;
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        if let Some(entry) = self.groups.remove(key) {
            self.history.retire(entry);
        }
    }

    /// Empties the session but for the files that its cells have written or installed: they outlive its process, as on a single machine.
    pub(super) fn keep_files(&mut self) {
        self.retire(|group| !FILES.iter().any(|prefix| group.key.starts_with(prefix)) && !group.is_on_request());
    }

    fn retire(&mut self, is_gone: impl Fn(&Group) -> bool) {
        for (_, entry) in self.groups.extract_if(.., |_, entry| is_gone(&entry.group)) {
            self.history.retire(entry);
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Entry> {
        self.groups.get(key)
    }

    /// All groups in the order in which a fresh process applies them.
    pub(crate) fn in_order(&self) -> Vec<&Group> {
        Entry::in_order(self.groups.values())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.groups.values().map(|entry| entry.group.bytes()).sum()
    }

    /// Bytes in chunks that the session and its marks would have with these groups and without these names. Other points do not count,
    /// because they give way.
    pub(crate) fn stored_bytes_after(&self, groups: &[Group], deleted: &[String]) -> u64 {
        fn names(group: &Group) -> impl Iterator<Item = &String> {
            group.names.iter().chain([&group.key])
        }
        let gone: BTreeSet<&String> = deleted.iter().chain(groups.iter().flat_map(names)).collect();
        let before = self.groups.values().map(|entry| &entry.group);
        let stay = before.filter(|group| !names(group).any(|name| gone.contains(name)));
        let after = stay.chain(groups);
        let mut marked: BTreeMap<&BlobId, u64> = BTreeMap::new();
        if !self.history.marks().is_empty() {
            marked.extend(self.history.tally.marked_chunks());
            for chunk in after.clone().flat_map(Group::chunks) {
                marked.remove(chunk);
            }
        }
        after.map(Group::stored_bytes).chain(marked.into_values()).sum()
    }

    /// Blobs that must be kept: those of the session and of its history.
    pub(crate) fn blobs(&self) -> BTreeSet<BlobId> {
        self.history.tally.chunks()
    }

    pub(crate) fn keeps(&self, blob: &BlobId) -> bool {
        self.history.tally.has(blob)
    }

    /// Whether the present state has the blob.
    pub(crate) fn is_live(&self, blob: &BlobId) -> bool {
        self.history.tally.is_live(blob)
    }

    /// The bytes of all blobs that were kept and no longer are. It starts from 0 with each snapshot that is read.
    pub(crate) fn released_bytes(&self) -> u64 {
        self.history.tally.released.0
    }

    /// The bytes of all blobs that must be kept.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.history.tally.kept
    }
}
