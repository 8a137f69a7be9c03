//! Copies the index and its chunks for a backup, and takes such a copy in.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use nbos_consensus::stored;
use nbos_objects::BlobId;

use crate::entry::{Entry, Kind};
use crate::files::{Files, blocking};
use crate::index::{Change, Known};
use crate::machine::FORMAT;
use crate::name::Name;
use crate::staying::last_copy;

/// The time for one chunk to travel.
const WITHIN: Duration = Duration::from_secs(20);

/// Files in one entry of the index's log.
const AT_ONCE: usize = 2_000;

/// Other hosts that are sent a restored chunk. The hosts that are to keep it fetch it later.
const COPIES: usize = 2;

/// The files whose newest version is on another node alone, with that node. It waits for the disk.
pub fn staying_elsewhere(files: &Files) -> Vec<(String, String)> {
    let stays = |(name, known): (&Name, &Known)| match &known.entry.kind {
        Kind::Stays(host) => Some((files.path(name), known.entry.stamp, host.clone())),
        _ => None,
    };
    let mut staying: Vec<_> = files.0.index.mirror.read().since(0).filter_map(stays).collect();
    staying.retain(|(path, stamp, _)| !path.symlink_metadata().is_ok_and(|found| stamp.is_of(&found)));
    staying
        .into_iter()
        .map(|(path, _, host)| (path.display().to_string(), host))
        .collect()
}

/// Adds the files that a copy has in the directory of a session, which were deleted with that session. Gives the chunks that they need.
///
/// # Errors
/// As [`Files::restore_index`].
pub async fn restore_own_directory(files: &Files, copy: &[u8], session: &str) -> Result<BTreeSet<BlobId>, String> {
    let below = files.name(session.as_ref()).below();
    files.restore_where(copy, |name, _| below.contains(name)).await
}

impl Files {
    /// The files that the index has at or after this call, and their chunks.
    ///
    /// # Errors
    /// The control nodes do not answer.
    pub async fn copy_index(&self) -> Result<(Bytes, BTreeSet<BlobId>), String> {
        self.catch_up().await?;
        let files = self.clone();
        Ok(blocking(move || {
            let index = files.0.index.mirror.read();
            let mut there = Vec::new();
            for (name, known) in index.since(0) {
                match known.entry.kind {
                    Kind::Gone => {}
                    // Both versions are restored in their order, so that the last copy is not taken for the newest.
                    Kind::Stays(_) => there.extend(
                        last_copy(&index, name)
                            .into_iter()
                            .flat_map(|copy| [(name, copy), (name, &known.entry)]),
                    ),
                    _ => there.push((name, &known.entry)),
                }
            }
            let copy = stored::encode(FORMAT, &there);
            (copy, index.chunks().collect())
        })
        .await)
    }

    /// Adds the files of a copy whose names the index has never had. The index comes before its chunks, so that no host collects them.
    ///
    /// # Errors
    /// The copy cannot be read, or the control nodes do not take it.
    pub async fn restore_index(&self, copy: &[u8]) -> Result<(), String> {
        self.restore_where(copy, |_, is_known| !is_known).await.map(drop)
    }

    async fn restore_where(
        &self,
        copy: &[u8],
        is_wanted: impl Fn(&Name, bool) -> bool,
    ) -> Result<BTreeSet<BlobId>, String> {
        let files: Vec<(Name, Entry)> = stored::decode(FORMAT, copy).map_err(|error| error.to_string())?;
        self.catch_up().await?;
        let new: Vec<Change> = {
            let index = self.0.index.mirror.read();
            let new = files
                .into_iter()
                .filter(|(name, _)| is_wanted(name, index.get(name).is_some()));
            new.map(|(name, entry)| Change { name, entry, had: 0 }).collect()
        };
        for changes in new.chunks(AT_ONCE) {
            self.change(changes.to_vec()).await?;
        }
        self.catch_up().await?;
        Ok(new
            .iter()
            .flat_map(|it| it.entry.pieces())
            .map(|piece| piece.chunk)
            .collect())
    }

    /// A chunk from whichever host has it.
    ///
    /// # Errors
    /// As [`nbos_objects::Objects::fetch`].
    pub async fn copy_chunk(&self, id: BlobId) -> Result<Bytes, nbos_objects::Error> {
        self.with_store(move |files| async move {
            files.0.objects.fetch(&[id], &files.peers(), WITHIN, |_| ()).await?;
            files.0.objects.read(id).await
        })
        .await
    }

    /// Stores a chunk here and, where there are other hosts, on one of them at least.
    ///
    /// # Errors
    /// As [`nbos_objects::Objects::ingest`] and [`nbos_objects::Objects::settle`].
    pub async fn restore_chunk(&self, id: BlobId, content: Bytes) -> Result<(), nbos_objects::Error> {
        self.with_store(move |files| async move {
            let peers: Vec<_> = files.peers().into_iter().take(COPIES).collect();
            files.0.objects.ingest(id, content, &peers).await?;
            files.0.objects.settle(&[id], &peers, peers.len().min(1), WITHIN).await
        })
        .await
    }

    /// Does work on the node's own runtime, because connections between object stores outlive a gateway's threads.
    async fn with_store<T: Send + 'static, F>(&self, work: impl FnOnce(Self) -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let ((done, outcome), work) = (tokio::sync::oneshot::channel(), work(self.clone()));
        self.spawn(async move { drop(done.send(work.await)) });
        outcome.await.expect("invariant: work on chunks does not panic")
    }
}
