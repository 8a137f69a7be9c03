//! Room on the disk: the deletion of chunks, the reuse of their files, and the reserve for the log.
//!
//! A training replaces its chunks at every step. A new file costs fresh pages and blocks, and its deletion costs a discard on the disk.
//! Together that is several times as much as the copy. So the files of large chunks stay for a short time, and new chunks overwrite them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{Entry, Index, Place, Store, name, remove_if_there, storage, sync_dir};
use crate::collection::Retention;
use crate::push::EXPRESS_BYTES;
use crate::{BlobId, Error};

/// How long spare files wait after the arrival of the chunks that replaced theirs. Beside a longer cell, the cost of new files is small.
pub(super) const SPARE_FOR: Duration = Duration::from_secs(10);

/// Room is short when fewer bytes than this are left above the reserve. A disk takes them in a fraction of a second, as long as a sweep.
const MARGIN: u64 = 256 << 20;

/// Chunks that are dropped before their files become spares, so that a step that has begun gets the first of them early.
const BATCH: usize = 64;

/// While a sweep is due, the store grows by one part in so many, or by [`LEAST_LEAD`], before large chunks wait for its files.
const LEAD_PART: u64 = 5;
pub(super) const LEAST_LEAD: u64 = 32 << 20;

/// No chunk waits for a sweep that has been due for longer, because a silent peer or a hung replica may hold it up.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// The files that wait to be overwritten, by length and serial, each with the time at which it is deleted instead.
#[derive(Debug, Default)]
pub(super) struct Spares {
    files: BTreeMap<(u64, u64), Instant>,
    bytes: u64,
    pub(super) last_arrival: Option<Instant>,
    due: Option<Due>,
}

/// A sweep that was asked for and has not ended. It waits for the disk and writers do not, so they could add version after version.
#[derive(Debug)]
struct Due {
    since: Instant,
    /// The bytes that may still arrive without a wait.
    lead: u64,
}

/// The file of a chunk that has left the index.
struct Trash {
    len: u64,
    serial: u64,
    place: Place,
}

impl Spares {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// The serial of the file whose length fits best.
    fn take(&mut self, len: u64) -> Option<u64> {
        let fits = self.files.range((len, 0)..).next();
        let (key, _) = fits.or_else(|| self.files.last_key_value())?;
        Some(self.remove(*key))
    }

    /// Counts an arriving chunk. Returns the time until which it waits for a spare file, if it has to.
    fn count(&mut self, len: u64) -> Option<Instant> {
        let due = self.due.as_mut()?;
        due.lead = due.lead.saturating_sub(len);
        (due.lead == 0).then_some(due.since + LONGEST_WAIT)
    }

    fn take_expired(&mut self, now: Instant) -> Option<u64> {
        let (key, _) = self.files.iter().find(|(_, until)| **until <= now)?;
        Some(self.remove(*key))
    }

    fn remove(&mut self, (len, serial): (u64, u64)) -> u64 {
        self.files.remove(&(len, serial));
        self.bytes -= len;
        serial
    }
}

impl Store {
    /// Asks for a sweep, because chunks have become garbage.
    pub(crate) fn want_sweep(&self, now: Instant) {
        let mut index = self.index.lock();
        let lead = (index.bytes / LEAD_PART).max(LEAST_LEAD);
        index.spares.due.get_or_insert(Due { since: now, lead });
        self.sweep_wanted.notify_one();
    }

    /// Deletes the chunks that the retention drops. Returns how many chunks were deleted.
    pub(crate) fn retain(&self, retention: &Retention) -> Result<usize, Error> {
        let unused = |(id, entry): (&BlobId, &Entry)| retention.drops(id, entry.age).then_some(*id);
        let candidates: Vec<BlobId> = self.index.lock().entries.iter().filter_map(unused).collect();
        let mut deleted = 0;
        for batch in candidates.chunks(BATCH) {
            // The age is checked again, because the chunk may have been touched meanwhile.
            let trash = |id| self.trash_if(id, |entry| retention.drops(id, entry.age)).transpose();
            let files: io::Result<Vec<Trash>> = batch.iter().filter_map(trash).collect();
            let files = files.map_err(storage("delete a chunk"))?;
            deleted += files.len();
            self.spare(files, retention.at).map_err(storage("delete a chunk"))?;
        }
        let has_seen = |due: &mut Due| retention.asked >= Some(due.since);
        self.index.lock().spares.due.take_if(has_seen);
        self.swept.notify_all();
        self.coming.forget_stale(retention.at);
        let is_live = self.index.lock().entries.keys().all(|id| retention.live.contains(id));
        self.has_leftovers.store(!is_live, Ordering::Relaxed);
        if self.is_short_of_room() {
            self.shortages.send_replace(());
        }
        Ok(deleted)
    }

    /// Deletes a chunk that cannot be trusted.
    pub(super) fn discard_if(&self, id: &BlobId, really: impl Fn(&Entry) -> bool) -> io::Result<()> {
        match self.trash_if(id, really)? {
            Some(file) => remove_if_there(&self.trash_path(file.serial)),
            None => Ok(()),
        }
    }

    /// Whether chunks will soon be refused.
    pub(crate) fn is_short_of_room(&self) -> bool {
        let spare = self.index.lock().spares.bytes;
        self.free().saturating_add(spare) < self.reserve.saturating_add(MARGIN)
    }

    /// Opens a file for a chunk of about so many bytes. It may have older content, which the caller overwrites and cuts off.
    pub(super) fn make_file(&self, path: &Path, len: u64) -> io::Result<File> {
        if self.is_short_of_room() {
            self.shortages.send_replace(());
            self.sweep_wanted.notify_one();
        }
        while self.free() < self.reserve {
            let serial = self.index.lock().spares.take(u64::MAX).ok_or(ErrorKind::StorageFull)?;
            remove_if_there(&self.trash_path(serial))?;
        }
        if len > EXPRESS_BYTES
            && let Some(serial) = self.await_spare(len)
            && fs::rename(self.trash_path(serial), path).is_ok()
        {
            return File::options().write(true).open(path);
        }
        nbos_private::create_new(path)
    }

    fn await_spare(&self, len: u64) -> Option<u64> {
        let mut index = self.index.lock();
        if let Some(until) = index.spares.count(len) {
            let waits = |index: &mut Index| index.spares.due.is_some() && index.spares.is_empty();
            self.swept.wait_while_until(&mut index, waits, until);
        }
        index.spares.take(len)
    }

    /// Deletes the spare files that no chunk has taken in time.
    pub(super) fn drop_spares(&self, now: Instant) {
        let take = || self.index.lock().spares.take_expired(now);
        while let Some(serial) = take() {
            // If the file cannot be removed, the next start of the node removes it.
            let _ = fs::remove_file(self.trash_path(serial));
        }
    }

    /// Takes a chunk out of the index, and moves its file away before a new file of the same chunk can take its place.
    fn trash_if(&self, id: &BlobId, really: impl Fn(&Entry) -> bool) -> io::Result<Option<Trash>> {
        let _files = self.files.lock();
        let entry = {
            let mut index = self.index.lock();
            let Some(entry) = index.entries.get(id).copied().filter(|entry| really(entry)) else {
                return Ok(None);
            };
            index.remove(id);
            entry
        };
        if entry.place == Place::Both {
            remove_if_there(&self.blobs.join(name(id, entry.encoding)))?;
        }
        let (len, serial, place) = (entry.len, self.serial(), entry.place);
        match fs::rename(self.path(id, &entry), self.trash_path(serial)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let mut index = self.index.lock();
                if !index.entries.contains_key(id) {
                    index.insert(*id, entry);
                }
                Err(error)
            }
            Ok(()) | Err(_) => Ok(Some(Trash { len, serial, place })),
        }
    }

    /// Keeps the large files for new chunks, and deletes the others.
    fn spare(&self, files: Vec<Trash>, now: Instant) -> io::Result<()> {
        let (large, small): (Vec<Trash>, Vec<Trash>) = files.into_iter().partition(|file| file.len > EXPRESS_BYTES);
        if large.iter().any(|file| file.place == Place::Blobs) {
            // After a loss of power, a file in `blobs/` is trusted. So its old name must be gone from the disk before its content changes.
            sync_dir(&self.blobs)?;
        }
        let mut index = self.index.lock();
        let until = index.spares.last_arrival.map_or(now, |last| last + SPARE_FOR);
        for file in large {
            index.spares.files.insert((file.len, file.serial), until);
            index.spares.bytes += file.len;
        }
        drop(index);
        self.swept.notify_all();
        self.to_flush.notify_all();
        let remove = |file: &Trash| remove_if_there(&self.trash_path(file.serial));
        small.iter().try_for_each(remove)
    }

    /// The free bytes of the disk. A disk that does not tell them has enough.
    fn free(&self) -> u64 {
        let disk = nix::sys::statvfs::statvfs(&self.fresh);
        disk.map_or(u64::MAX, |disk| {
            disk.blocks_available().saturating_mul(disk.fragment_size())
        })
    }

    fn trash_path(&self, serial: u64) -> PathBuf {
        self.fresh.join(format!("trash-{serial}"))
    }
}
