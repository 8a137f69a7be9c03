//! Chunks in a directory: one file for each, named by content, written whole or not at all.
//!
//! A new chunk is a file in `fresh/`, and counts from the moment it is whole: it survives the end of this process. Soon after, or at once
//! when a call waits for that, the file is flushed to the disk and moved to `blobs/`. Then it survives the end of the system too. A file
//! that a new process finds in `fresh/` may be torn by a loss of power, so it is compared with its name before it counts.
//!
//! All functions here block on the disk, except those that only read the index.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, watch};

use crate::collection::{Age, Dependents};
use crate::encoding::{Encoded, Encoding};
use crate::user::User;
use crate::{BlobId, Error};

mod arrival;
mod coming;
mod direct;
mod flush;
mod room;
#[cfg(test)]
mod tests;
mod ways;

pub(crate) use coming::{Bringer, Turn};
pub(crate) use flush::Flusher;
use ways::{Way, Ways};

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
    /// Notified when a collection has made spare files or has ended.
    swept: Condvar,
    /// How many flushes have a call that waits for them. The flusher in the background makes way for these.
    urgent: AtomicUsize,
    /// How many chunks are on their way to peers while a call waits for them. The flusher makes way for these too, for a while.
    pub(crate) awaited: AtomicUsize,
    coming: coming::Coming,
    ways: Mutex<Ways>,
    pub(crate) dependents: Mutex<Dependents>,
    /// Notified when there may be garbage that is worth a sweep.
    pub(crate) sweep_wanted: Notify,
    /// The last collection has left chunks that no session or file refers to.
    pub(crate) has_leftovers: AtomicBool,
    /// Changes whenever room turns out to be short.
    pub(crate) shortages: watch::Sender<()>,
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
    /// The users who have brought each chunk since this node started.
    users: BTreeSet<(BlobId, User)>,
    spares: room::Spares,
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
    age: Age,
    /// The store numbers each arrival of a chunk, so that it does not delete the good copy that replaced a damaged one.
    serial: u64,
    place: Place,
    durable: bool,
    /// A file is read in the way in which it was written.
    way: Way,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Fresh,
    Blobs,
    /// The file in `fresh/` counts. An equal one in `blobs/` stays until the new one is on the disk and takes its place.
    Both,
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
            swept: Condvar::new(),
            urgent: AtomicUsize::new(0),
            awaited: AtomicUsize::new(0),
            coming: coming::Coming::default(),
            ways: Mutex::default(),
            dependents: Mutex::default(),
            sweep_wanted: Notify::new(),
            has_leftovers: AtomicBool::new(false),
            shortages: watch::Sender::default(),
            next_serial: AtomicU64::new(0),
            reserve: RESERVE,
            #[cfg(test)]
            fail_next_write: Mutex::new(None),
        };
        store.recover(dir, now).map_err(storage("open its directory"))?;
        *store.dependents.lock() = Dependents::new((store.totals().0 > 0).then_some(now));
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
                    let entry = Entry {
                        place: Place::Blobs,
                        durable: true,
                        ..Entry::fresh(encoding, file.metadata()?.len(), self.serial(), now)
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
                self.admit(
                    id,
                    Entry::fresh(encoding, encoded.bytes.len() as u64, serial, now),
                    None,
                );
                return Ok(());
            }
        }
        fs::remove_file(file)
    }

    /// Stores a chunk whose content has been verified.
    pub(crate) fn keep(&self, id: BlobId, encoded: &Encoded, user: Option<User>, now: Instant) -> Result<(), Error> {
        let mut arrival = self.arrive(id, encoded.encoding, encoded.bytes.len(), user)?;
        arrival.write(&encoded.bytes)?;
        arrival.adopt(now)
    }

    /// Whether the chunk is here.
    pub(crate) fn contains(&self, id: &BlobId) -> bool {
        self.index.lock().entries.contains_key(id)
    }

    /// As [`Self::contains`], but for a user a chunk is here only if that user has brought it.
    pub(crate) fn contains_for(&self, id: &BlobId, user: Option<User>) -> bool {
        user.map_or_else(
            || self.contains(id),
            |user| self.index.lock().users.contains(&(*id, user)),
        )
    }

    /// How safe the chunk is, or None when it is not here. The chunk counts as relied on from now on.
    pub(crate) fn touch(&self, id: &BlobId, now: Instant) -> Option<Level> {
        self.touch_for(id, None, now)
    }

    /// As [`Self::touch`], but for a user a chunk is here only if that user has brought it.
    pub(crate) fn touch_for(&self, id: &BlobId, user: Option<User>, now: Instant) -> Option<Level> {
        let mut index = self.index.lock();
        let is_known = user.is_none_or(|user| index.users.contains(&(*id, user)));
        let entry = index.entries.get_mut(id).filter(|_| is_known)?;
        entry.age.touched = entry.age.touched.max(now);
        Some(if entry.durable { Level::Durable } else { Level::Stored })
    }

    /// Notes that a session of the user has these chunks, as far as they are here.
    pub(crate) fn credit(&self, ids: &[BlobId], user: User) {
        let index = &mut *self.index.lock();
        let here = ids.iter().filter(|id| index.entries.contains_key(id));
        index.users.extend(here.map(|id| (*id, user)));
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
        let len = usize::try_from(entry.len).unwrap_or(0);
        let bytes = match (entry.way == Way::Direct).then(|| direct::read(&file, len)) {
            Some(Some(bytes)) => bytes,
            Some(None) | None => {
                let mut bytes = Vec::with_capacity(len);
                io::Read::read_to_end(&mut file, &mut bytes).map_err(storage("read a chunk"))?;
                bytes.into()
            }
        };
        if self
            .index
            .lock()
            .entries
            .get(id)
            .is_none_or(|now| now.serial != entry.serial)
        {
            // The file has left the index meanwhile, so a new chunk may have overwritten it.
            return self.read_encoded(id);
        }
        Ok(Encoded {
            encoding: entry.encoding,
            bytes,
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

    /// Makes a whole file in `fresh/` the chunk. False when the file is not needed; then the earlier one counts as touched.
    fn admit(&self, id: BlobId, mut entry: Entry, user: Option<User>) -> bool {
        let mut index = self.index.lock();
        let is_new_to_user = user.is_some_and(|user| index.users.insert((id, user)));
        if let Some(first) = index.entries.get_mut(&id) {
            first.age.touched = first.age.touched.max(entry.age.touched);
            // The new file replaces the old one, so that the user waits for its flush as for that of any new chunk.
            if !(is_new_to_user && first.place == Place::Blobs && first.encoding == entry.encoding) {
                return false;
            }
            (entry.place, entry.age) = (Place::Both, first.age);
        }
        index.insert(id, entry);
        index.spares.last_arrival = Some(entry.age.touched);
        index.unflushed.push_back((id, entry.serial));
        drop(index);
        self.to_flush.notify_all();
        true
    }

    fn path(&self, id: &BlobId, entry: &Entry) -> PathBuf {
        match entry.place {
            Place::Fresh | Place::Both => self.fresh.join(fresh_name(id, entry.encoding, entry.serial)),
            Place::Blobs => self.blobs.join(name(id, entry.encoding)),
        }
    }

    fn serial(&self) -> u64 {
        self.next_serial.fetch_add(1, Ordering::Relaxed)
    }
}

impl Entry {
    fn fresh(encoding: Encoding, len: u64, serial: u64, now: Instant) -> Self {
        Self {
            encoding,
            len,
            age: Age {
                arrived: now,
                touched: now,
            },
            serial,
            place: Place::Fresh,
            durable: false,
            way: Way::Cached,
        }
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
        while let Some(key) = self.users.range((*id, User::FIRST)..=(*id, User::LAST)).next().copied() {
            self.users.remove(&key);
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
