//! Decides which files are too large to be copied. Pure.
//!
//! A file counts for the nearest *project* above it: a directory that has a notebook, or from which files were published.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::entry::{Kind, Stamp};
use crate::index::Index;
use crate::name::Name;
use crate::share::CHECKPOINTS;

/// The bytes of one project. Each of its hosts has them twice, in the directory and in chunks.
pub(crate) const MAX_BYTES: u64 = 1 << 30;

/// A file of this size travels also in a full project, so that code and settings reach every cell.
const SMALL: u64 = 1 << 20;

/// The changes of one publication.
pub(crate) struct Demand<'a> {
    /// The writer's directory, and further directories in it that are projects.
    pub(crate) folder: &'a Name,
    pub(crate) projects: &'a [Name],
    /// The new and changed files, in the order in which they get room.
    pub(crate) files: Vec<(&'a Name, Stamp)>,
    /// The names that have no file any more. A new checkpoint gets the room of the one that is deleted with it.
    pub(crate) freed: Vec<&'a Name>,
}

impl Demand<'_> {
    /// The positions of the files that get no room.
    pub(crate) fn beyond(&self, index: &Index) -> Vec<usize> {
        let copied = |name: &Name| {
            let entry = &index.get(name)?.entry;
            matches!(entry.kind, Kind::File(_)).then_some(entry.stamp)
        };
        let moved: BTreeSet<Stamp> = self.freed.iter().filter_map(|name| copied(name)).collect();
        let always_travels = |name: &Name, stamp: &Stamp| {
            let free = if is_notebook(name.as_path()) { MAX_BYTES } else { SMALL };
            stamp.size <= free || moved.contains(stamp) || copied(name).is_some_and(|old| stamp.size <= old.size)
        };
        let files = self.files.iter().enumerate();
        let (sure, large): (Vec<_>, Vec<_>) = files.partition(|(_, (name, stamp))| always_travels(name, stamp));
        if large.is_empty() {
            return Vec::new();
        }
        let written = self.files.iter().map(|(name, _)| *name);
        let changed: BTreeSet<&Name> = written.clone().chain(self.freed.iter().copied()).collect();
        let others = index.below(self.folder);
        let others =
            others.filter(|(name, known)| matches!(known.entry.kind, Kind::File(_)) && !changed.contains(name));
        let names = others.clone().map(|(name, _)| name).chain(written).map(Name::as_path);
        let with_notebooks = names.filter(|path| is_notebook(path)).filter_map(Path::parent);
        let writers = others.clone().map(|(_, known)| known.mark.folder());
        let writers = writers.chain(self.projects).chain([self.folder]).map(Name::as_path);
        let projects = with_notebooks
            .filter(|folder| !folder.ends_with(CHECKPOINTS))
            .chain(writers);
        let projects: BTreeSet<&Path> = projects.collect();
        let project_of = |name: &Name| {
            name.as_path()
                .ancestors()
                .find_map(|above| projects.get(above))
                .map(|it| it.to_path_buf())
        };

        let mut used = BTreeMap::new();
        let others = others.map(|(name, known)| (name, known.entry.stamp));
        for (name, stamp) in others.chain(sure.into_iter().map(|(_, file)| *file)) {
            *used.entry(project_of(name)).or_insert(0) += stamp.size;
        }
        let mut beyond = Vec::new();
        for (position, (name, stamp)) in large {
            let used = used.entry(project_of(name)).or_insert(0);
            match stamp.size <= MAX_BYTES.saturating_sub(*used) {
                true => *used += stamp.size,
                false => beyond.push(position),
            }
        }
        beyond
    }
}

pub(crate) fn is_notebook(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "ipynb")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;
    use crate::index::{Change, Put};
    use crate::mark::Mark;

    /// The written files that stay. Sizes are in MiB.
    fn staying<'a>(there: &[(&str, u64)], written: &[(&'a str, u64)], freed: &[&str]) -> Vec<&'a str> {
        let name = |path: &str| Name::default().with("/home/").with(path);
        let stamp = |size: u64| Stamp {
            size: size << 20,
            changed: 1,
        };
        let change = |(path, size): &(&str, u64)| Change {
            name: name(path),
            entry: Entry {
                kind: Kind::File(Vec::new()),
                mode: 0o644,
                stamp: stamp(*size),
            },
            had: 0,
        };
        let mut index = Index::default();
        index.put(Put {
            id: 1,
            mark: Mark::default(),
            changes: there.iter().map(change).collect(),
        });
        let files: Vec<Change> = written.iter().map(change).collect();
        let freed: Vec<Name> = freed.iter().map(|path| name(path)).collect();
        let demand = Demand {
            folder: &name(""),
            projects: &[],
            files: files.iter().map(|file| (&file.name, file.entry.stamp)).collect(),
            freed: freed.iter().collect(),
        };
        demand.beyond(&index).into_iter().map(|at| written[at].0).collect()
    }

    #[test]
    fn each_project_has_its_own_room() {
        let there = [("a/n.ipynb", 0), ("a/data/x", 600), ("b/n.ipynb", 0), ("b/x", 600)];
        let written = [
            ("a/y", 400),
            ("a/more/z", 100),
            ("b/y", 500),
            ("b/z", 400),
            ("top", 1_000),
        ];
        assert_eq!(staying(&there, &written, &[]), ["a/more/z", "b/y"]);
    }

    #[test]
    fn notebooks_and_small_files_travel_in_a_full_project() {
        let written = [("n.ipynb", 90), ("m.py", 1), ("data", 2)];
        assert_eq!(staying(&[("full", 1_024)], &written, &[]), ["data"]);
    }

    #[test]
    fn a_file_that_needs_no_more_room_keeps_travelling() {
        let there = [("a/n.ipynb", 50), ("a/full", 1_024), ("x", 600)];
        assert!(staying(&there, &[("a/full", 1_024), ("a/x", 600)], &["x"]).is_empty());
        assert!(staying(&there, &[("next", 700)], &["x"]).is_empty());
        assert_eq!(staying(&there, &[("next", 700)], &[]), ["next"]);
    }
}
