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

/// How the keys of installed packages begin (`KEY_PREFIX` in `nbos_kernel/packages/parcel.py`), and those of files in the state of earlier
/// versions. The files of packages are groups on request.
const FILES: [&str; 2] = ["@file:", "@package:"];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    groups: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The change that brought it.
    pub changed: Version,
    /// Position among the groups of that change; ties in `changed` are broken by it.
    position: u64,
    pub group: Group,
}

impl Manifest {
    /// Takes over a delta. `newly_pinned` names lose the group they had: what it holds is of the past.
    pub(super) fn merge(&mut self, changed: Version, delta: &Delta, newly_pinned: &[String]) {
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
            self.groups.retain(|key, entry| {
                !gone.contains(key.as_str()) && !entry.group.names.iter().any(|name| gone.contains(name.as_str()))
            });
        }
        for (position, group) in delta.groups.iter().enumerate() {
            let entry = Entry {
                changed,
                position: position as u64,
                group: group.clone(),
            };
            self.groups.insert(group.key.clone(), entry);
        }
    }

    /// Gives a group that is there other bytes.
    pub(super) fn amend(&mut self, group: Group) {
        if let Some(entry) = self.groups.get_mut(&group.key) {
            entry.group = group;
        }
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.groups.remove(key);
    }

    /// Empties the session but for the files that its cells have written or installed: they outlive its process, as on a single machine.
    pub(super) fn keep_files(&mut self) {
        self.groups
            .retain(|key, entry| FILES.iter().any(|prefix| key.starts_with(prefix)) || entry.group.is_on_request());
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Entry> {
        self.groups.get(key)
    }

    /// All groups in the order in which a fresh process applies them.
    pub(crate) fn in_order(&self) -> Vec<&Group> {
        let mut entries: Vec<&Entry> = self.groups.values().collect();
        entries.sort_by_key(|entry| (entry.group.rank, entry.changed, entry.position));
        entries.into_iter().map(|entry| &entry.group).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.groups.values().map(|entry| entry.group.bytes()).sum()
    }

    /// Bytes in chunks that the session would have with these groups and without these names.
    pub(crate) fn stored_bytes_after(&self, groups: &[Group], deleted: &[String]) -> u64 {
        fn names(group: &Group) -> impl Iterator<Item = &String> {
            group.names.iter().chain([&group.key])
        }
        let gone: BTreeSet<&String> = deleted.iter().chain(groups.iter().flat_map(names)).collect();
        let before = self.groups.values().map(|entry| &entry.group);
        before
            .filter(|group| !names(group).any(|name| gone.contains(name)))
            .chain(groups)
            .map(Group::stored_bytes)
            .sum()
    }

    /// Blobs that must be kept.
    pub(crate) fn blobs(&self) -> BTreeSet<BlobId> {
        self.groups
            .values()
            .flat_map(|entry| entry.group.chunks())
            .copied()
            .collect()
    }
}
