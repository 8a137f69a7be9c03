//! The packages of a project, for kernels that start on hosts where no session of the project has been.
//!
//! They are in the index of files, under names that no path has: for each package a link with its label, and a file of its chunks. The
//! session that installed it has the same chunks, so they take no more room, and they outlive that session as those of files do.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use nbos_objects::{BlobId, Chunks};
use nbos_protocol::Package;

use crate::entry::{Entry, Kind, Piece, Stamp};
use crate::files::Files;
use crate::index::{Change, Index, Put};
use crate::mark::Mark;
use crate::name::Name;
use crate::publish::Waits;
use crate::uploads;

/// No path has a zero byte.
const SHELVES: &str = "\0packages";

/// As much as a session takes along (`MAX_BYTES` in `baggage.py`), and the lists of its files.
const MAX_BYTES: u64 = 5 << 30;

/// Every node has all labels in memory. A package takes 600 bytes of them, and 70 more for each chunk.
const MAX_LABELS: usize = 1 << 20;
const MAX_PACKAGES: usize = 2_000;
const MAX_CHUNKS: usize = 512;

const FETCH_WITHIN: Duration = Duration::from_secs(60);

/// As long as hosts keep the environment of a project without kernels.
const KEPT_DAYS: i64 = 90;

/// The packages of one environment.
#[derive(Clone, Debug)]
pub struct Shelf {
    files: Files,
    name: Name,
}

impl Files {
    /// `environment` is the same path on every host.
    pub fn shelf(&self, environment: &Path) -> Shelf {
        Shelf {
            files: self.clone(),
            name: name_of(environment),
        }
    }

    /// Forgets the packages of projects that have run no cell for long, and abandoned uploads.
    pub(crate) async fn clear_shelves(&self) {
        let mut changes = expired(&self.0.index.mirror.read(), today());
        changes.extend(uploads::expired(&self.0.index.mirror.read(), today()));
        if let Err(why) = self.change(changes).await {
            tracing::info!(why, "packages of old projects are kept");
        }
    }

    pub(crate) async fn change(&self, changes: Vec<Change>) -> Result<(), String> {
        if changes.is_empty() {
            return Ok(());
        }
        let (id, mark) = (uuid::Uuid::new_v4().as_u64_pair().0, Mark::default());
        match self.0.index.put(Put { id, mark, changes }).await?.refused {
            0 => Ok(()),
            _ => Err("the cluster keeps no more than 200 000 files".to_owned()),
        }
    }
}

impl Shelf {
    /// A cell is about to run. Returns a number that changes whenever the packages do; `None` where there are none.
    pub fn visit(&self) -> Option<u64> {
        let index = self.files.0.index.mirror.read();
        let own = &index.get(&self.name)?.entry;
        if own.kind == Kind::Folder && own.stamp.changed < today() {
            let (files, used) = (self.files.clone(), used(&self.name, today()));
            self.files.spawn(async move {
                // The next cell tries again.
                let _ = files.change(vec![used]).await;
            });
        }
        index.below(&self.name).map(|(_, known)| known.version).max()
    }

    pub fn labels(&self) -> Vec<Vec<u8>> {
        let index = self.files.0.index.mirror.read();
        index
            .below(&self.name)
            .filter_map(|(_, known)| label(&known.entry))
            .map(<[u8]>::to_vec)
            .collect()
    }

    /// A chunk of one of its packages, from whichever host has it.
    ///
    /// # Errors
    /// Why it cannot be had, for the user.
    pub async fn chunk(&self, name: &str) -> Result<Bytes, String> {
        let id = BlobId::from_hex(name).filter(|id| {
            let index = self.files.0.index.mirror.read();
            index
                .below(&self.name)
                .flat_map(|(_, known)| known.entry.pieces())
                .any(|piece| piece.chunk == *id)
        });
        let id = id.ok_or("the project has another version of it by now")?;
        let (objects, peers) = (&self.files.0.objects, self.files.peers());
        objects
            .fetch(&[id], &peers, FETCH_WITHIN, |_| ())
            .await
            .map_err(|error| error.to_string())?;
        objects.read(id).await.map_err(|error| error.to_string())
    }

    /// Returns when a majority of the hosts of `chunks` has the package and the control nodes know it, or know a later one.
    ///
    /// # Errors
    /// Why the project does not have it, for the user.
    pub async fn put(&self, package: Package, chunks: &Chunks, waits: &Waits) -> Result<(), String> {
        let changes = shelving(&self.files.0.index.mirror.read(), &self.name, package, today())?;
        let ids: Vec<BlobId> = changes
            .iter()
            .flat_map(|change| change.entry.pieces())
            .map(|piece| piece.chunk)
            .collect();
        let bytes = changes.iter().map(|change| change.entry.stamp.size).sum();
        chunks
            .settle(&ids, bytes, &**waits)
            .await
            .map_err(|failure| failure.to_string())?;
        self.files.change(changes).await
    }
}

fn name_of(environment: &Path) -> Name {
    Name::default().with(&format!(
        "{SHELVES}/{}",
        BlobId::of(environment.as_os_str().as_encoded_bytes())
    ))
}

/// What puts a package on a shelf; nothing where the shelf has it, or a later one.
fn shelving(index: &Index, shelf: &Name, package: Package, today: i64) -> Result<Vec<Change>, String> {
    let name = shelf.with(&format!("/{}", BlobId::of(package.name.as_bytes())));
    let content = name.with("/chunks");
    if index
        .get(&name)
        .is_some_and(|known| known.entry.stamp.changed >= package.when)
    {
        return Ok(Vec::new());
    }
    let piece = |(name, size): &(String, u32)| {
        Some(Piece {
            chunk: BlobId::from_hex(name)?,
            at: 0,
            size: *size,
        })
    };
    let pieces: Option<Vec<Piece>> = package.chunks.iter().map(piece).collect();
    let pieces = pieces
        .filter(|pieces| pieces.len() <= MAX_CHUNKS)
        .ok_or("its list of chunks is not valid")?;
    let size: u64 = pieces.iter().map(|piece| u64::from(piece.size)).sum();
    let others = index
        .below(shelf)
        .filter(|(other, _)| ![&name, &content].contains(other))
        .map(|(_, known)| &known.entry);
    let labels = others.clone().filter_map(label).map(<[u8]>::len);
    if size + others.map(|entry| entry.stamp.size).sum::<u64>() > MAX_BYTES {
        return Err(format!(
            "the packages of the project would take more than {} GiB",
            MAX_BYTES >> 30
        ));
    }
    if labels.clone().count() >= MAX_PACKAGES || labels.sum::<usize>() + package.label.len() > MAX_LABELS {
        return Err("the project has too many packages".to_owned());
    }
    let stamp = |size| Stamp {
        size,
        changed: package.when,
    };
    Ok(vec![
        used(shelf, today),
        change(content, Kind::File(pieces), stamp(size)),
        change(name, Kind::Link(package.label.into_bytes()), stamp(0)),
    ])
}

fn expired(index: &Index, today: i64) -> Vec<Change> {
    let all = index.below(&Name::default().with(SHELVES));
    let old =
        all.filter(|(_, known)| known.entry.kind == Kind::Folder && known.entry.stamp.changed + KEPT_DAYS < today);
    let names = old.flat_map(|(shelf, _)| index.below(shelf).map(|(name, _)| name).chain([shelf]));
    names
        .map(|name| change(name.clone(), Kind::Gone, Stamp::default()))
        .collect()
}

/// A shelf itself is a folder whose time is the day of its last use.
fn used(shelf: &Name, today: i64) -> Change {
    change(
        shelf.clone(),
        Kind::Folder,
        Stamp {
            size: 0,
            changed: today,
        },
    )
}

/// Replaces what is there without keeping a copy.
pub(crate) fn change(name: Name, kind: Kind, stamp: Stamp) -> Change {
    Change {
        name,
        entry: Entry { kind, mode: 0, stamp },
        had: u64::MAX,
    }
}

pub(crate) fn label(entry: &Entry) -> Option<&[u8]> {
    match &entry.kind {
        Kind::Link(label) => Some(label),
        _ => None,
    }
}

/// Days since 1970.
pub(crate) fn today() -> i64 {
    (nbos_protocol::time::now().as_secs() / 86_400).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(index: &mut Index, changes: Vec<Change>) {
        index.put(Put {
            id: uuid::Uuid::new_v4().as_u64_pair().0,
            mark: Mark::default(),
            changes,
        });
    }

    /// A package of one chunk, installed on that day.
    fn shelve(index: &mut Index, project: &str, name: &str, day: u8, size: u32) -> Result<(), String> {
        let chunks = vec![(BlobId::of(&[day]).to_string(), size)];
        let package = Package {
            name: name.to_owned(),
            when: day.into(),
            label: String::new(),
            chunks,
        };
        let changes = shelving(index, &name_of(Path::new(project)), package, day.into())?;
        take(index, changes);
        Ok(())
    }

    #[test]
    fn the_latest_version_is_kept_until_its_project_is_forgotten() {
        let mut index = Index::default();
        for day in [1, 3, 2] {
            shelve(&mut index, "old", "hello", day, 1).unwrap();
        }
        assert!(index.chunks().eq([BlobId::of(&[3])]));
        shelve(&mut index, "new", "hello", 50, 1).unwrap();
        assert_eq!(
            index.below(&Name::default().with("/")).count(),
            0,
            "no directory has them"
        );
        assert_eq!(expired(&index, 93), []);
        let changes = expired(&index, 94);
        take(&mut index, changes);
        assert!(index.chunks().eq([BlobId::of(&[50])]));
    }

    #[test]
    fn a_full_shelf_takes_updates_and_nothing_more() {
        let mut index = Index::default();
        shelve(&mut index, "p", "one", 1, 3 << 30).unwrap();
        shelve(&mut index, "p", "one", 2, 3 << 30).unwrap();
        assert!(
            shelve(&mut index, "p", "other", 3, 3 << 30)
                .unwrap_err()
                .contains("5 GiB")
        );
    }
}
