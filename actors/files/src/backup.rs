//! Copies the index and its chunks for a backup, and takes such a copy in.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use nbos_consensus::stored;
use nbos_objects::BlobId;

use crate::entry::{Entry, Kind};
use crate::files::{Files, blocking};
use crate::index::Change;
use crate::machine::FORMAT;
use crate::name::Name;
use crate::staying::last_copy;

/// The time for one chunk to travel.
const WITHIN: Duration = Duration::from_secs(20);

/// Files in one entry of the index's log.
const AT_ONCE: usize = 2_000;

/// Other hosts that are sent a restored chunk. The hosts that are to keep it fetch it later.
const COPIES: usize = 2;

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
        let files: Vec<(Name, Entry)> = stored::decode(FORMAT, copy).map_err(|error| error.to_string())?;
        self.catch_up().await?;
        let new: Vec<Change> = {
            let index = self.0.index.mirror.read();
            let new = files.into_iter().filter(|(name, _)| index.get(name).is_none());
            new.map(|(name, entry)| Change { name, entry, had: 0 }).collect()
        };
        for changes in new.chunks(AT_ONCE) {
            self.change(changes.to_vec()).await?;
        }
        self.catch_up().await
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
