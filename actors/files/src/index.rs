//! All files of all projects, as the control nodes agree on them. Pure: commands come from a log in the same order everywhere.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};

use nbos_objects::BlobId;
use serde::{Deserialize, Serialize};

use crate::entry::{Entry, Kind, Stamp};
use crate::mark::Mark;
use crate::name::Name;
use crate::room::is_notebook;

/// Files of all projects together. Every node has the index in memory, some 200 bytes a file.
const MAX_FILES: usize = 200_000;

/// Notebooks have so many further places, so that one user's data set keeps no notebook from being copied.
const FOR_NOTEBOOKS: usize = 50_000;

/// Deleted files that are remembered, so that hosts that were away delete them, too.
const MAX_GONE: usize = 10_000;

/// Versions that a file is known by. A host that was away for more changes keeps its old copy beside the new one.
const MAX_BEFORE: usize = 50;

/// Answers that are kept, because a command can come twice.
const MAX_ANSWERS: usize = 256;

/// Clashes that sessions can still be told about.
const MAX_CLASHES: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    /// Raised by each command that changed something.
    version: u64,
    files: BTreeMap<Name, Known>,
    /// Deletions up to this version may be forgotten: who knows an older index needs all of this one.
    forgotten: u64,
    clashes: VecDeque<Clash>,
    answers: VecDeque<(u64, Taken)>,
    /// The files in the order of their last changes.
    #[serde(skip)]
    order: BTreeSet<(u64, Name)>,
    /// Those of them that are gone.
    #[serde(skip)]
    gone: BTreeSet<(u64, Name)>,
    /// Those that are on one host alone.
    #[serde(skip)]
    staying: BTreeSet<Name>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// Of the command that brought it.
    pub(crate) version: u64,
    pub(crate) entry: Entry,
    /// What was there earlier: a host may replace or delete it.
    pub(crate) before: Vec<Stamp>,
    /// Of the directory in which it was written.
    pub(crate) mark: Mark,
}

/// What one host found changed in one directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Put {
    /// Tells this command from all others.
    pub(crate) id: u64,
    pub(crate) mark: Mark,
    pub(crate) changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) name: Name,
    pub(crate) entry: Entry,
    /// The version of the file that the host had before; 0 for none.
    pub(crate) had: u64,
}

/// What became of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Taken {
    /// Of the index then.
    pub(crate) version: u64,
    pub(crate) clashes: Vec<Clash>,
    /// New files that the index has no room for.
    pub(crate) refused: u64,
}

/// Two hosts changed a file without knowing of each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clash {
    pub(crate) version: u64,
    /// It has the later change.
    pub(crate) name: Name,
    /// Where the earlier one is now.
    pub(crate) other: Name,
}

/// What has changed since a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct News {
    version: u64,
    /// The files are all that there are.
    whole: bool,
    files: Vec<(Name, Known)>,
    forgotten: u64,
    clashes: VecDeque<Clash>,
}

impl Known {
    /// Whether an earlier version had this size and time too, so that only the content tells which one a file is.
    pub(crate) fn is_ambiguous(&self, found: Stamp) -> bool {
        matches!(self.entry.kind, Kind::File(_)) && self.before.iter().any(|before| before.is(found))
    }
}

impl Index {
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn get(&self, name: &Name) -> Option<&Known> {
        self.files.get(name)
    }

    /// The files that have changed since a version, in that order.
    pub(crate) fn since(&self, version: u64) -> impl Iterator<Item = (&Name, &Known)> {
        let changed = self.order.range((version + 1, Name::default())..);
        changed.filter_map(|(_, name)| self.files.get_key_value(name))
    }

    /// What the index has below a directory.
    pub(crate) fn below(&self, folder: &Name) -> btree_map::Range<'_, Name, Known> {
        self.files.range(folder.below())
    }

    /// The files below a directory that are on one host alone, with that host.
    pub(crate) fn staying(&self, folder: &Name) -> Vec<(&Name, &str)> {
        let names = self.staying.range(folder.below());
        let staying = names.filter_map(|name| match &self.files.get(name)?.entry.kind {
            Kind::Stays(host) => Some((name, host.as_str())),
            _ => None,
        });
        staying.collect()
    }

    pub(crate) fn clashes(&self) -> impl Iterator<Item = &Clash> {
        self.clashes.iter()
    }

    /// The chunks that have to be kept.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = BlobId> {
        self.files
            .values()
            .flat_map(|known| known.entry.pieces())
            .map(|piece| piece.chunk)
    }

    /// Takes changes in. The later change of a file counts. A change that its writer's host did not know of is kept beside the file.
    pub(crate) fn put(&mut self, put: Put) -> Taken {
        self.put_with_reserve(put, FOR_NOTEBOOKS)
    }

    /// Notebooks get `reserve` places beyond the limit.
    pub(crate) fn put_with_reserve(&mut self, Put { id, mark, changes }: Put, reserve: usize) -> Taken {
        if let Some((_, taken)) = self.answers.iter().find(|(answered, _)| *answered == id) {
            return taken.clone();
        }
        let version = self.version + 1;
        let mut taken = Taken::default();
        for Change { name, entry, had } in changes {
            let before = self.files.get(&name);
            if before.map_or(entry.kind == Kind::Gone, |before| before.entry == entry) {
                continue;
            }
            let places = MAX_FILES + if is_notebook(name.as_path()) { reserve } else { 0 };
            if before.is_none() && self.files.len() - self.gone.len() >= places {
                taken.refused += 1;
                continue;
            }
            let before = before.cloned().unwrap_or_default();
            // Of hosts that see one directory, the later writer has changed the file of the earlier one.
            if before.version > had && before.mark != mark && before.entry.has_content() {
                let other = self.free_name(&name);
                taken.clashes.push(Clash {
                    version,
                    name: name.clone(),
                    other: other.clone(),
                });
                let kept = Known {
                    version,
                    entry: before.entry.clone(),
                    // No directory has it under this name.
                    mark: Mark::default(),
                    before: Vec::new(),
                };
                self.set(other, kept);
            }
            let mut stamps = before.before;
            if before.entry.has_content() {
                stamps.push(before.entry.stamp);
            }
            stamps.drain(..stamps.len().saturating_sub(MAX_BEFORE));
            let known = Known {
                version,
                entry,
                before: stamps,
                mark: mark.clone(),
            };
            self.set(name, known);
            self.version = version;
        }
        self.forget();
        self.clashes.extend(taken.clashes.iter().cloned());
        self.clashes.drain(..self.clashes.len().saturating_sub(MAX_CLASHES));
        taken.version = self.version;
        self.answers.push_back((id, taken.clone()));
        self.answers.drain(..self.answers.len().saturating_sub(MAX_ANSWERS));
        taken
    }

    /// What an index of an older version lacks.
    pub(crate) fn news(&self, since: u64) -> News {
        let whole = since < self.forgotten;
        let files = self.since(if whole { 0 } else { since });
        News {
            version: self.version,
            whole,
            files: files.map(|(name, known)| (name.clone(), known.clone())).collect(),
            forgotten: self.forgotten,
            clashes: self.clashes.clone(),
        }
    }

    /// Becomes what the news are from.
    pub(crate) fn learn(&mut self, news: News) {
        if news.version < self.version {
            return; // of a node that lags behind
        }
        if news.whole {
            *self = Self::default();
        }
        for (name, known) in news.files {
            self.set(name, known);
        }
        self.clashes = news.clashes;
        (self.version, self.forgotten) = (news.version, news.forgotten);
    }

    /// An index that was read from a snapshot, which does not have what follows from the files.
    pub(crate) fn complete(mut self) -> Self {
        for (name, known) in std::mem::take(&mut self.files) {
            self.set(name, known);
        }
        self
    }

    fn set(&mut self, name: Name, known: Known) {
        if let Some(before) = self.files.get(&name) {
            let place = (before.version, name.clone());
            self.order.remove(&place);
            self.gone.remove(&place);
            self.staying.remove(&name);
        }
        let place = (known.version, name.clone());
        if known.entry.kind == Kind::Gone {
            self.gone.insert(place.clone());
        }
        if matches!(known.entry.kind, Kind::Stays(_)) {
            self.staying.insert(name.clone());
        }
        self.order.insert(place);
        self.files.insert(name, known);
    }

    /// Forgets the oldest deletions when there are too many.
    fn forget(&mut self) {
        while self.gone.len() > MAX_GONE {
            let Some(oldest) = self.gone.pop_first() else { return };
            self.order.remove(&oldest);
            self.files.remove(&oldest.1);
            self.forgotten = oldest.0;
        }
    }

    fn free_name(&self, name: &Name) -> Name {
        let is_free = |other: &Name| {
            let there = self.files.get(other);
            there.is_none_or(|known| known.entry.kind == Kind::Gone)
        };
        let mut names = (1_u64..).map(|number| name.with(&format!("{KEPT}{number}")));
        names.find(is_free).unwrap_or_default()
    }
}

/// In the names of other versions that are kept beside a file. `nbos_kernel/project/tree.py` leaves such files out.
pub(crate) const KEPT: &str = ".kept-";

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::name::Names;

    fn name(path: &str) -> Name {
        Names {
            projects: "/projects".into(),
        }
        .of(Path::new(path))
    }

    fn file(size: u64) -> Entry {
        Entry {
            kind: Kind::File(Vec::new()),
            mode: 0o644,
            stamp: Stamp {
                size,
                changed: size.cast_signed(),
            },
        }
    }

    fn put(index: &mut Index, id: u64, host: &str, path: &str, entry: Entry, had: u64) -> Taken {
        let change = Change {
            name: name(path),
            entry,
            had,
        };
        index.put(Put {
            id,
            mark: Mark::named(host),
            changes: vec![change],
        })
    }

    #[test]
    fn a_full_index_takes_notebooks_except_from_commands_of_the_first_format() {
        let mut index = Index::default();
        let empty = |number| (Name::default().with(&format!("{number:06}")), Known::default());
        index.files.extend((0..MAX_FILES).map(empty));
        assert_eq!(put(&mut index, 1, "a", "/projects/p/data", file(1), 0).refused, 1);
        assert_eq!(put(&mut index, 2, "a", "/projects/p/a.ipynb", file(1), 0).refused, 0);
        let old = Put {
            id: 3,
            mark: Mark::named("a"),
            changes: vec![crate::shelf::change(
                name("/projects/p/b.ipynb"),
                file(1).kind,
                file(1).stamp,
            )],
        };
        assert_eq!(index.put_with_reserve(old, 0).refused, 1);
    }

    #[test]
    fn the_later_of_two_changes_counts_and_the_other_is_kept() {
        let mut index = Index::default();
        assert_eq!(put(&mut index, 1, "h1", "/w/a", file(1), 0).version, 1);
        // A host that knows the file replaces it.
        assert_eq!(put(&mut index, 2, "h2", "/w/a", file(2), 1).clashes, []);
        let taken = put(&mut index, 3, "h1", "/w/a", file(3), 1);
        assert_eq!(taken.clashes.len(), 1);
        assert_eq!(index.get(&name("/w/a")).map(|known| &known.entry), Some(&file(3)));
        assert_eq!(
            index.get(&name("/w/a.kept-1")).map(|known| &known.entry),
            Some(&file(2))
        );
        // The same command again, as after a lost answer.
        assert_eq!(put(&mut index, 3, "h1", "/w/a", file(3), 1), taken);
        assert_eq!((index.version(), index.clashes().count()), (3, 1));
        // Hosts that see one directory cannot have two versions of a file.
        assert_eq!(put(&mut index, 4, "h1", "/w/a", file(4), 0).clashes, []);
    }

    #[test]
    fn an_older_index_learns_what_it_lacks() {
        let mut index = Index::default();
        let mut follower = Index::default();
        for number in 0..MAX_GONE as u64 + 10 {
            let path = format!("/w/{number}");
            put(&mut index, 2 * number, "h1", &path, file(1), 0);
            if number == 5 {
                follower.learn(index.news(0));
                assert_eq!(follower.files, index.files);
            }
            if number > 2 {
                put(&mut index, 2 * number + 1, "h1", &path, Entry::default(), 0);
            }
        }
        assert_eq!((index.gone.len(), index.files.len()), (MAX_GONE, MAX_GONE + 3));
        follower.learn(index.news(follower.version()));
        assert_eq!((&follower.files, follower.version()), (&index.files, index.version()));
        assert_eq!((&follower.order, &follower.gone), (&index.order, &index.gone));
        let last = index.version();
        put(&mut index, 1, "h1", "/w/0", file(9), 0);
        put(&mut index, u64::MAX, "h1", "/w/new", file(9), 0);
        let news = index.news(last);
        assert!(!news.whole && news.files.len() <= 2);
        follower.learn(news);
        assert_eq!(follower.files, index.files);
    }

    #[test]
    fn changes_below_a_directory_are_found() {
        let mut index = Index::default();
        put(&mut index, 1, "h1", "/w/a", file(1), 0);
        put(&mut index, 2, "h1", "/v/b", file(1), 0);
        put(&mut index, 3, "h1", "/w/a", file(2), 1);
        let changed: Vec<&Name> = index.since(1).map(|(name, _)| name).collect();
        assert_eq!(changed, [&name("/v/b"), &name("/w/a")]);
        assert_eq!(index.below(&name("/w")).count(), 1);
        assert_eq!(index.clone().complete(), index);
    }
}
