//! Flushes files to the disk: all of them in the background, and at once those that a call waits for.

use std::fs::{self, File};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::room::SPARE_FOR;
use super::{Entry, Place, Store, failed, name, storage, sync_dir};
use crate::background_pool::{self, ThreadEnd};
use crate::{BlobId, Error};

/// Chunks that are flushed before their directory is: flushing a directory costs as much as flushing a small chunk.
const BATCH: usize = 16;
/// How often the flusher in the background looks whether it may go on.
const MAKE_WAY: Duration = Duration::from_millis(2);
/// How long the flusher waits, for each batch, while chunks are on their way to a quorum: disk and processors belong to them. One batch in
/// this time is flushed, however busy the disk is.
const LONGEST_WAY: Duration = Duration::from_secs(1);
/// Pause after the disk failed.
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The thread that flushes in the background. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct Flusher(Arc<Store>, ThreadEnd);

impl Flusher {
    pub(crate) fn start(store: Arc<Store>) -> std::io::Result<Self> {
        let (of, number) = (Arc::clone(&store), store.index.lock().flusher);
        let end = background_pool::thread("objects-flush", move || while of.flush_batch(number) {})?;
        Ok(Self(store, end))
    }

    /// Flushes until this future is dropped. Panics when the thread has, so that the supervisor starts another.
    pub(crate) async fn run(store: Arc<Store>) {
        let mut flusher = Self::start(store).expect("a thread for flushing chunks");
        (&mut flusher.1).await.expect("the thread that flushes chunks lives");
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.0.index.lock().flusher += 1;
        self.0.to_flush.notify_all();
    }
}

impl Store {
    /// Returns when the chunks are on the disk.
    pub(crate) fn flush(&self, ids: &[BlobId]) -> Result<(), Error> {
        self.urgent.fetch_add(1, Ordering::SeqCst);
        let flushed = self.flush_now(ids);
        self.urgent.fetch_sub(1, Ordering::SeqCst);
        flushed
    }

    fn flush_now(&self, ids: &[BlobId]) -> Result<(), Error> {
        let mut flushed = Vec::new();
        for id in ids {
            let (file, entry) = self.open_file(id)?;
            if !entry.durable {
                self.sync(id, &file, &entry)?;
                flushed.push((*id, entry.serial));
            }
        }
        if !flushed.is_empty() {
            for folder in [&self.fresh, &self.blobs] {
                sync_dir(folder).map_err(storage("flush a directory"))?;
            }
            self.mark_durable(&flushed);
        }
        Ok(())
    }

    /// Waits for chunks and flushes some of them. False when the flusher of this number is to end.
    pub(super) fn flush_batch(&self, flusher: u64) -> bool {
        self.drop_spares(Instant::now());
        {
            let mut index = self.index.lock();
            if index.unflushed.is_empty() && index.flusher == flusher {
                if index.spares.is_empty() {
                    self.to_flush.wait(&mut index);
                } else {
                    self.to_flush.wait_for(&mut index, SPARE_FOR / 10);
                }
            }
            if index.flusher != flusher || index.unflushed.is_empty() {
                return index.flusher == flusher;
            }
        }
        let began = Instant::now();
        while self.awaited.load(Ordering::SeqCst) > 0 && began.elapsed() < LONGEST_WAY {
            thread::sleep(MAKE_WAY);
        }
        let mut moved = Vec::new();
        while moved.len() < BATCH {
            let next = self.index.lock().unflushed.pop_front();
            let Some((id, serial)) = next else { break };
            while self.urgent.load(Ordering::SeqCst) > 0 {
                thread::sleep(MAKE_WAY);
            }
            match self.settle_one(&id, serial) {
                Ok(()) => moved.push((id, serial)),
                Err(Error::NotFound(_)) => {}
                Err(error) => {
                    tracing::error!(%id, %error, "chunk could not be flushed to the disk");
                    thread::sleep(AFTER_FAILURE);
                }
            }
        }
        if moved.is_empty() {
            return true;
        }
        match sync_dir(&self.blobs) {
            Ok(()) => self.mark_durable(&moved),
            Err(error) => tracing::error!(%error, "directory of chunks could not be flushed"),
        }
        true
    }

    /// Flushes one arrival and moves it to `blobs/`.
    fn settle_one(&self, id: &BlobId, serial: u64) -> Result<(), Error> {
        let (file, entry) = self.open_file(id)?;
        if entry.serial != serial {
            return Err(Error::NotFound(*id));
        }
        self.sync(id, &file, &entry)?;
        let _files = self.files.lock();
        let path = match self.index.lock().entries.get(id) {
            Some(entry) if entry.serial == serial && entry.place != Place::Blobs => self.path(id, entry),
            Some(_) | None => return Err(Error::NotFound(*id)),
        };
        fs::rename(path, self.blobs.join(name(id, entry.encoding)))
            .map_err(|error| failed(*id, "move a chunk", error))?;
        if let Some(entry) = self.index.lock().entries.get_mut(id) {
            entry.place = Place::Blobs;
        }
        Ok(())
    }

    /// After a failed flush the system may have dropped the bytes that it should have written, so this copy is not trusted again.
    fn sync(&self, id: &BlobId, file: &File, entry: &Entry) -> Result<(), Error> {
        let Err(error) = file.sync_data() else { return Ok(()) };
        let same_copy = |now: &Entry| now.serial == entry.serial;
        self.discard_if(id, same_copy).map_err(storage("discard a chunk"))?;
        Err(failed(*id, "flush a chunk", error))
    }

    fn mark_durable(&self, arrivals: &[(BlobId, u64)]) {
        let mut index = self.index.lock();
        for (id, serial) in arrivals {
            if let Some(entry) = index.entries.get_mut(id)
                && entry.serial == *serial
            {
                entry.durable = true;
            }
        }
    }
}
