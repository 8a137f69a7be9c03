//! The earlier versions of files follow a renamed folder.
//!
//! A host renames its own copy of a folder, which may be out of date. It replaces and deletes only versions that the index knows, so the
//! new names have to inherit the versions of the old ones, also those of deleted files.

use std::collections::{BTreeMap, BTreeSet};

use crate::entry::{Entry, Kind, Stamp};
use crate::index::{Change, Index};
use crate::name::Name;

/// Folders of one command that are compared with each other.
const MOST_FOLDERS: usize = 16;

/// Versions that one command passes on. A host keeps a version that the index does not know.
const MOST_VERSIONS: usize = 100_000;

/// Puts the inherited versions before the change of each renamed file. `gone` are paths that the disk no longer has. Pure.
pub(crate) fn with_earlier_versions(index: &Index, gone: &[Name], changes: Vec<Change>) -> Vec<Change> {
    let is_new = |name: &Name| index.get(name).is_none_or(|known| known.entry.kind == Kind::Gone);
    let made = changes
        .iter()
        .filter(|it| it.entry.kind == Kind::Folder && is_new(&it.name));
    let made = outermost(made.map(|change| &change.name));
    if made.is_empty() {
        return changes;
    }
    let stamps: BTreeMap<&Name, Stamp> = changes.iter().map(|it| (&it.name, it.entry.stamp)).collect();
    let (mut earlier, mut room) = (BTreeMap::new(), MOST_VERSIONS);
    for from in outermost(gone.iter().filter(|name| index.below(name).next().is_some())) {
        let files = || index.below(from).filter(|(_, known)| known.entry.has_content());
        let has_them = |to: &&&Name| {
            files().next().is_none()
                || files().any(|(name, known)| stamps.get(&name.moved(from, to)) == Some(&known.entry.stamp))
        };
        let Some(to) = made.iter().find(has_them) else { continue };
        for (name, known) in index.below(from) {
            let name = name.moved(from, to);
            let versions = known.before.iter().filter(|stamp| stamps.get(&name) != Some(stamp));
            let versions: Vec<Stamp> = versions.copied().take(room).collect();
            // A file that is left out now may follow in another command, and must not count as deleted.
            if !versions.is_empty() && is_new(&name) && (stamps.contains_key(&name) || known.entry.kind == Kind::Gone) {
                room -= versions.len();
                earlier.insert(name, versions);
            }
        }
    }
    let change = |name: &Name, entry| Change {
        name: name.clone(),
        entry,
        had: 0,
    };
    let deleted = earlier.keys().filter(|name| !stamps.contains_key(name));
    let deleted: Vec<Change> = deleted.map(|name| change(name, Entry::default())).collect();
    let mut all = Vec::new();
    for last in changes.into_iter().chain(deleted) {
        // The command is taken in whole, so no host sees these entries, and they need no content.
        let empty = |stamp| Entry {
            kind: Kind::File(Vec::new()),
            mode: 0,
            stamp,
        };
        let versions = earlier.remove(&last.name).into_iter().flatten();
        all.extend(versions.map(|stamp| change(&last.name, empty(stamp))));
        all.push(last);
    }
    all
}

fn outermost<'a>(folders: impl Iterator<Item = &'a Name>) -> Vec<&'a Name> {
    let mut found: Vec<&Name> = Vec::new();
    for folder in folders.collect::<BTreeSet<_>>() {
        if found.len() < MOST_FOLDERS && !found.iter().any(|outer| outer.below().contains(folder)) {
            found.push(folder);
        }
    }
    found
}
