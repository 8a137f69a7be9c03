//! Chunks in a directory: one file for each, named by content, written whole or not at all.
//!
//! A new chunk is a file in `fresh/`, and counts from the moment it is whole: it survives the end of this process. Soon after, or at once
//! when a call waits for that, the file is flushed to the disk and moved to `blobs/`. Then it survives the end of the system too. A file
//! that a new process finds in `fresh/` may be torn by a loss of power, so it is compared with its name before it counts.
//!
//! All functions here block on the disk, except those that only read the index.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::collection::Retention;
use crate::encoding::{Encoded, Encoding};
use crate::{BlobId, Error};

mod arrival;
mod coming;
mod flush;
#[cfg(test)]
mod tests;

pub(crate) use coming::{Bringer, Turn};
pub(crate) use flush::Flusher;

/// The ending of a compressed chunk's file.
const PACKED: &str = ".zst";

/// Bytes of the disk that chunks leave free. This node's log is on the same disk and must go on when there is no room for chunks; otherwise
/// sessions without large changes would stand still too. The log takes three segments of 64 MiB before it moves records out of old ones.
/// The rest is for `node.log`.
const RESERVE: u64 = 256 << 20;

#[derive(Debug)]
pub(crate) struct Store {
    blobs: PathBuf,
    fresh: PathBuf,
    index: Mutex<Index>,
    /// Held while a chunk's file moves. The disk may take long for that, and calls that only read the index must not wait for it. Always
    /// taken before the lock on the index.
    files: Mutex<()>,
    /// Notified when a chunk waits to be flushed, and when the flusher has to end.
    to_flush: Condvar,
    /// How many flushes have a call that waits for them. The flusher in the background makes way for these.
    urgent: AtomicUsize,
    /// How many chunks are on their way to peers while a call waits for them. The flusher makes way for these too, for a while.
    pub(crate) awaited: AtomicUsize,
    coming: coming::Coming,
    /// Makes names in `fresh/` and arrivals in the index unique within the process.
    next_serial: AtomicU64,
    reserve: u64,
    /// Makes the next write fail half-way, as a full disk does.
    #[cfg(test)]
    fail_next_write: Mutex<Option<ErrorKind>>,
}

#[derive(Debug, Default)]
struct Index {
    entries: BTreeMap<BlobId, Entry>,
    /// Bytes that `entries` take on the disk.
    bytes: u64,
    /// Chunks to be flushed, in the order of arrival. An arrival that has been replaced meanwhile is skipped.
    unflushed: VecDeque<(BlobId, u64)>,
    /// The number of the thread that may flush in the background.
    flusher: u64,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    encoding: Encoding,
    /// Bytes on the disk.
    len: u64,
    /// When a call or a peer last relied on the chunk. It is not deleted soon after that.
    touched: Instant,
    /// The store numbers each arrival of a chunk, so that it does not delete the good copy that replaced a damaged one.
    serial: u64,
    place: Place,
    durable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Fresh,
    Blobs,
}

/// How safe a chunk is on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Level {
    /// The chunk is in a file: it survives the end of the process.
    Stored,
    /// The chunk is on the disk: it survives the end of the system.
    Durable,
}

impl Store {
    /// Opens the store, and creates it if there is none.
    ///
    /// All chunks that are found count as just touched, because the sessions that refer to them may not have been loaded yet.
    pub(crate) fn open(dir: &Path, now: Instant) -> Result<Self, Error> {
        let store = Self {
            blobs: dir.join("blobs"),
            fresh: dir.join("fresh"),
            index: Mutex::default(),
            files: Mutex::default(),
            to_flush: Condvar::new(),
            urgent: AtomicUsize::new(0),
            awaited: AtomicUsize::new(0),
            coming: coming::Coming::default(),
            next_serial: AtomicU64::new(0),
            reserve: RESERVE,
            #[cfg(test)]
            fail_next_write: Mutex::new(None),
        };
        store.recover(dir, now).map_err(storage("open its directory"))?;
        Ok(store)
    }

    fn recover(&self, dir: &Path, now: Instant) -> io::Result<()> {
        for folder in [dir, &self.blobs, &self.fresh] {
            nbos_private::make_dir(folder)?;
        }
        sync_dir(dir)?;
        for file in fs::read_dir(&self.blobs)? {
            let file = file?;
            match file.file_name().to_str().and_then(parse) {
                Some((id, encoding)) => {
                    let serial = self.serial();
                    let entry = Entry {
                        encoding,
                        len: file.metadata()?.len(),
                        touched: now,
                        serial,
                        place: Place::Blobs,
                        durable: true,
                    };
                    self.index.lock().insert(id, entry);
                }
                None => tracing::warn!(file = ?file.path(), "not a chunk, left alone"),
            }
        }
        // The last process may have moved a file and ended before the directory entry was durable.
        sync_dir(&self.blobs)?;
        for file in fs::read_dir(&self.fresh)? {
            let file = file?.path();
            self.readmit(&file, now)?;
        }
        Ok(())
    }

    /// Takes in a file that an earlier process left in `fresh/`, if it is whole.
    fn readmit(&self, file: &Path, now: Instant) -> io::Result<()> {
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some((id, encoding)) = name.split_once('-').and_then(|(name, _serial)| parse(name)) {
            let bytes = Bytes::from(fs::read(file)?);
            let encoded = Encoded { encoding, bytes };
            if !self.contains(&id) && encoded.decode().is_ok_and(|raw| BlobId::of(&raw) == id) {
                let serial = self.serial();
                fs::rename(file, self.fresh.join(fresh_name(&id, encoding, serial)))?;
                self.admit(id, encoding, encoded.bytes.len() as u64, serial, now);
                return Ok(());
            }
        }
        fs::remove_file(file)
    }

    /// Stores a chunk whose content has been verified.
    pub(crate) fn keep(&self, id: BlobId, encoded: &Encoded, now: Instant) -> Result<(), Error> {
        let mut arrival = self.arrive(id, encoded.encoding)?;
        arrival.write(&encoded.bytes)?;
        arrival.adopt(now)
    }

    /// Whether the disk has so little space left that it belongs to the log. A disk that does not tell its free space has enough.
    fn is_full(&self) -> bool {
        let disk = nix::sys::statvfs::statvfs(&self.fresh);
        disk.is_ok_and(|disk| disk.blocks_available().saturating_mul(disk.fragment_size()) < self.reserve)
    }

    /// Whether the chunk is here.
    pub(crate) fn contains(&self, id: &BlobId) -> bool {
        self.index.lock().entries.contains_key(id)
    }

    /// How safe the chunk is, or None when it is not here. The chunk counts as relied on from now on.
    pub(crate) fn touch(&self, id: &BlobId, now: Instant) -> Option<Level> {
        let mut index = self.index.lock();
        let entry = index.entries.get_mut(id)?;
        entry.touched = now;
        Some(if entry.durable { Level::Durable } else { Level::Stored })
    }

    /// Bytes the chunk takes on the disk.
    pub(crate) fn len(&self, id: &BlobId) -> Option<u64> {
        self.index.lock().entries.get(id).map(|entry| entry.len)
    }

    /// How many chunks there are, and what they take on the disk.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let index = self.index.lock();
        (index.entries.len() as u64, index.bytes)
    }

    /// Reads the chunk as it is stored. It is not verified here, because the receiver verifies it.
    pub(crate) fn read_encoded(&self, id: &BlobId) -> Result<Encoded, Error> {
        let (mut file, entry) = self.open_file(id)?;
        let mut bytes = Vec::with_capacity(usize::try_from(entry.len).unwrap_or(0));
        io::Read::read_to_end(&mut file, &mut bytes).map_err(storage("read a chunk"))?;
        Ok(Encoded {
            encoding: entry.encoding,
            bytes: bytes.into(),
        })
    }

    /// Reads the content and verifies it. A damaged copy is discarded, so that a good one can be fetched.
    pub(crate) fn read(&self, id: &BlobId) -> Result<Bytes, Error> {
        let Some(entry) = self.index.lock().entries.get(id).copied() else {
            return Err(Error::NotFound(*id));
        };
        match self.read_encoded(id) {
            Ok(encoded) => match encoded.decode() {
                Ok(raw) if BlobId::of(&raw) == *id => {
                    return Ok(match raw {
                        std::borrow::Cow::Borrowed(_) => encoded.bytes.clone(),
                        std::borrow::Cow::Owned(raw) => raw.into(),
                    });
                }
                Ok(_) | Err(_) => tracing::error!(%id, "damaged chunk discarded"),
            },
            Err(Error::Corrupt(_)) => tracing::error!(%id, "file of a chunk is gone"),
            Err(error) => return Err(error),
        }
        let same_copy = |now: &Entry| now.serial == entry.serial;
        self.discard_if(id, same_copy)
            .map_err(storage("discard a damaged chunk"))?;
        Err(Error::Corrupt(*id))
    }

    /// Deletes the chunks that the retention drops. Returns how many chunks were deleted.
    pub(crate) fn retain(&self, retention: &Retention) -> Result<usize, Error> {
        let unused = |(id, entry): (&BlobId, &Entry)| retention.drops(id, entry.touched).then_some(*id);
        let candidates: Vec<BlobId> = self.index.lock().entries.iter().filter_map(unused).collect();
        let mut deleted = 0;
        for id in candidates {
            // The age is checked again, because the chunk may have been touched meanwhile.
            let is_old = |entry: &Entry| retention.drops(&id, entry.touched);
            deleted += usize::from(self.discard_if(&id, is_old).map_err(storage("delete a chunk"))?);
        }
        Ok(deleted)
    }

    /// Takes a chunk out of the index, and moves its file away before a new file of the same chunk can take its place. The slow deletion
    /// comes after that. True when the chunk was discarded.
    fn discard_if(&self, id: &BlobId, really: impl Fn(&Entry) -> bool) -> io::Result<bool> {
        let trash = self.fresh.join(format!("trash-{}", self.serial()));
        {
            let _files = self.files.lock();
            let entry = {
                let mut index = self.index.lock();
                let Some(entry) = index.entries.get(id).copied().filter(|entry| really(entry)) else {
                    return Ok(false);
                };
                index.remove(id);
                entry
            };
            match fs::rename(self.path(id, &entry), &trash) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    let mut index = self.index.lock();
                    if !index.entries.contains_key(id) {
                        index.insert(*id, entry);
                    }
                    return Err(error);
                }
                Ok(()) | Err(_) => {}
            }
        }
        remove_if_there(&trash)?;
        Ok(true)
    }

    fn open_file(&self, id: &BlobId) -> Result<(File, Entry), Error> {
        match self.try_open(id) {
            // The flusher may have moved the file to another folder at that moment.
            Err(Error::Corrupt(_)) => {
                let _files = self.files.lock();
                self.try_open(id)
            }
            opened => opened,
        }
    }

    fn try_open(&self, id: &BlobId) -> Result<(File, Entry), Error> {
        let Some(entry) = self.index.lock().entries.get(id).copied() else {
            return Err(Error::NotFound(*id));
        };
        match File::open(self.path(id, &entry)) {
            Ok(file) => Ok((file, entry)),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::Corrupt(*id)),
            Err(error) => Err(storage("open a chunk")(error)),
        }
    }

    /// Makes a whole file in `fresh/` the chunk. False when the chunk had arrived before; then it counts as touched.
    fn admit(&self, id: BlobId, encoding: Encoding, len: u64, serial: u64, now: Instant) -> bool {
        let entry = Entry {
            encoding,
            len,
            touched: now,
            serial,
            place: Place::Fresh,
            durable: false,
        };
        let mut index = self.index.lock();
        if let Some(first) = index.entries.get_mut(&id) {
            first.touched = now;
            return false;
        }
        index.insert(id, entry);
        index.unflushed.push_back((id, serial));
        drop(index);
        self.to_flush.notify_all();
        true
    }

    fn path(&self, id: &BlobId, entry: &Entry) -> PathBuf {
        match entry.place {
            Place::Fresh => self.fresh.join(fresh_name(id, entry.encoding, entry.serial)),
            Place::Blobs => self.blobs.join(name(id, entry.encoding)),
        }
    }

    fn serial(&self) -> u64 {
        self.next_serial.fetch_add(1, Ordering::Relaxed)
    }
}

impl Index {
    fn insert(&mut self, id: BlobId, entry: Entry) {
        self.bytes += entry.len;
        if let Some(before) = self.entries.insert(id, entry) {
            self.bytes -= before.len;
        }
    }

    fn remove(&mut self, id: &BlobId) {
        if let Some(entry) = self.entries.remove(id) {
            self.bytes -= entry.len;
        }
    }
}

fn name(id: &BlobId, encoding: Encoding) -> String {
    match encoding {
        Encoding::Raw => id.to_string(),
        Encoding::Zstd => format!("{id}{PACKED}"),
    }
}

fn fresh_name(id: &BlobId, encoding: Encoding, serial: u64) -> String {
    format!("{}-{serial}", name(id, encoding))
}

fn parse(name: &str) -> Option<(BlobId, Encoding)> {
    match name.strip_suffix(PACKED) {
        Some(hex) => Some((BlobId::from_hex(hex)?, Encoding::Zstd)),
        None => Some((BlobId::from_hex(name)?, Encoding::Raw)),
    }
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn storage(what: &'static str) -> impl Fn(io::Error) -> Error {
    move |source| Error::Storage {
        what,
        source: Arc::new(source),
    }
}

/// A full disk or quota has an error of its own, because waiting helps.
fn failed(id: BlobId, what: &'static str, error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::NoSpace {
            id,
            host: "this host".to_owned(),
        },
        _ => storage(what)(error),
    }
}
