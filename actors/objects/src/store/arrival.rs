//! A chunk that is written to a file piece by piece, and hashed while each piece is in the processor's cache.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::direct::Gathered;
use super::ways::Way;
use super::{Entry, Store, failed, fresh_name};
use crate::encoding::Encoding;
use crate::push::EXPRESS_BYTES;
use crate::user::User;
use crate::{BlobId, Error};

/// A direct write that the file system has refused counts as so slow, and is seldom tried again.
const REFUSED: Duration = Duration::from_secs(10);

/// A chunk that is being written. If this value is dropped before `finish`, no file is left.
pub(crate) struct Arrival<'a> {
    store: &'a Store,
    id: BlobId,
    encoding: Encoding,
    user: Option<User>,
    serial: u64,
    path: PathBuf,
    file: File,
    len: u64,
    /// The pieces of a chunk that goes directly to the disk.
    gathered: Option<Gathered>,
    writing: Duration,
    hasher: blake3::Hasher,
    adopted: bool,
}

impl Store {
    /// Begins a file for a chunk of about `len` bytes. Other calls may write the same chunk at the same time.
    pub(crate) fn arrive(
        &self,
        id: BlobId,
        encoding: Encoding,
        len: usize,
        user: Option<User>,
    ) -> Result<Arrival<'_>, Error> {
        let serial = self.serial();
        let path = self.fresh.join(fresh_name(&id, encoding, serial));
        let file = self.make_file(&path, len as u64);
        let file = file.map_err(|error| failed(id, "begin a chunk", error))?;
        let is_direct = len as u64 > EXPRESS_BYTES && self.ways.lock().choose(len as u64) == Way::Direct;
        Ok(Arrival {
            store: self,
            id,
            encoding,
            user,
            serial,
            path,
            file,
            len: 0,
            gathered: is_direct.then(|| Gathered::with_room(len)),
            writing: Duration::ZERO,
            hasher: blake3::Hasher::new(),
            adopted: false,
        })
    }
}

impl Arrival<'_> {
    /// Adds the next raw bytes. They are verified at the end.
    pub(crate) fn add(&mut self, piece: &[u8]) -> Result<(), Error> {
        self.hasher.update(piece);
        self.write(piece)
    }

    /// Ends the file when all raw bytes were added. The chunk is stored if the bytes match its name.
    pub(crate) fn finish(self, now: Instant) -> Result<(), Error> {
        if BlobId::of_hasher(&self.hasher) != self.id {
            return Err(Error::Corrupt(self.id));
        }
        self.adopt(now)
    }

    pub(super) fn write(&mut self, piece: &[u8]) -> Result<(), Error> {
        #[cfg(test)]
        let failure = self.store.fail_next_write.lock().take();
        #[cfg(test)]
        if let Some(kind) = failure {
            let _ = self.file.write_all(&piece[..piece.len() / 2]);
            return Err(failed(self.id, "write a chunk", kind.into()));
        }
        self.len += piece.len() as u64;
        if let Some(gathered) = &mut self.gathered {
            gathered.add(piece);
            return Ok(());
        }
        let began = Instant::now();
        let written = self.file.write_all(piece);
        self.writing += began.elapsed();
        written.map_err(|error| failed(self.id, "write a chunk", error))
    }

    /// Writes the gathered pieces, if there are any. Gives the way that the chunk has taken.
    fn complete(&mut self) -> Result<Way, Error> {
        let Some(gathered) = self.gathered.take() else {
            if self.len > EXPRESS_BYTES {
                self.store.ways.lock().note(Way::Cached, self.len, self.writing);
            }
            return Ok(Way::Cached);
        };
        let (began, written) = (Instant::now(), gathered.write(&self.file));
        let (way, took) = match written.map_err(|error| failed(self.id, "write a chunk", error))? {
            true => (Way::Direct, began.elapsed()),
            false => (Way::Cached, REFUSED),
        };
        self.store.ways.lock().note(Way::Direct, self.len, took);
        Ok(way)
    }

    pub(super) fn adopt(mut self, now: Instant) -> Result<(), Error> {
        let way = self.complete()?;
        if self.file.metadata().map(|file| file.len()).ok() != Some(self.len) {
            let cut = self.file.set_len(self.len);
            cut.map_err(|error| failed(self.id, "write a chunk", error))?;
        }
        let entry = Entry {
            way,
            ..Entry::fresh(self.encoding, self.len, self.serial, now)
        };
        self.adopted = self.store.admit(self.id, entry, self.user);
        Ok(())
    }
}

impl Drop for Arrival<'_> {
    fn drop(&mut self) {
        if !self.adopted {
            // If the file cannot be removed, the next start of the node judges it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
