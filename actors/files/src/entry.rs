//! What is at a path.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use nbos_objects::BlobId;
use serde::{Deserialize, Serialize};

const NS: i64 = 1_000_000_000;

/// File systems keep times to the nanosecond, to 100 ns, 1 µs, 10 ms, one or two seconds, and cut off the rest.
const UNITS: [i64; 6] = [1, 100, 1_000, 10_000_000, NS, 2 * NS];

/// A file, directory or link as all hosts are to have it, or that it is gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    /// Permissions.
    pub(crate) mode: u32,
    pub(crate) stamp: Stamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    #[default]
    Gone,
    Folder,
    Link(Vec<u8>),
    /// Its content, in order.
    File(Vec<Piece>),
    /// It is on this host alone.
    Stays(String),
}

/// Tells versions of a file apart. Every host gives a file the time that it had where it was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub(crate) size: u64,
    /// Unix time of the last change, nanoseconds.
    pub(crate) changed: i64,
}

/// Part of a chunk. Small files share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) chunk: BlobId,
    pub(crate) at: u32,
    pub(crate) size: u32,
}

impl Entry {
    /// What is at a path now; the content of a file is left out. `None` for devices, sockets and pipes, which stay on their host.
    pub(crate) fn at(path: &Path) -> io::Result<Option<Self>> {
        let found = match fs::symlink_metadata(path) {
            Ok(found) => found,
            Err(error) if is_missing(&error) => return Ok(Some(Self::default())),
            Err(error) => return Err(error),
        };
        let kind = match found.file_type() {
            kind if kind.is_dir() => Kind::Folder,
            kind if kind.is_file() => Kind::File(Vec::new()),
            kind if kind.is_symlink() => Kind::Link(fs::read_link(path)?.into_os_string().into_vec()),
            _ => return Ok(None),
        };
        let (mode, stamp) = match kind {
            Kind::Folder => (found.permissions().mode() & 0o7777, Stamp::default()),
            Kind::Link(_) => (0, Stamp::of(&found)),
            // Whom a file belongs to differs between hosts: no other user is to be lent its rights.
            _ => (found.permissions().mode() & 0o777, Stamp::of(&found)),
        };
        Ok(Some(Self { kind, mode, stamp }))
    }

    /// Whether this, found on a disk, is what the index has. Size and time stand for the content.
    pub(crate) fn is(&self, known: &Self) -> bool {
        let same_kind = match (&self.kind, &known.kind) {
            (Kind::File(_), Kind::File(_)) => true,
            (found, known) => found == known,
        };
        same_kind && self.mode == known.mode && self.stamp == known.stamp
    }

    pub(crate) fn has_content(&self) -> bool {
        matches!(self.kind, Kind::File(_) | Kind::Link(_))
    }

    pub(crate) fn pieces(&self) -> &[Piece] {
        match &self.kind {
            Kind::File(pieces) => pieces,
            _ => &[],
        }
    }
}

/// The time at which a file was last written or renamed on this disk. An archive or `cp -p` sets the stamp's time back, but not this.
pub(crate) fn touched(found: &Metadata) -> i64 {
    found.ctime().saturating_mul(NS).saturating_add(found.ctime_nsec())
}

impl Stamp {
    pub(crate) fn of(found: &Metadata) -> Self {
        Self {
            size: found.len(),
            changed: found.mtime().saturating_mul(NS).saturating_add(found.mtime_nsec()),
        }
    }

    /// Whether a file on a disk, which may keep times less exactly, has this version.
    pub(crate) fn is_of(&self, found: &Metadata) -> bool {
        self.is(Self::of(found))
    }

    pub(crate) fn is(&self, there: Self) -> bool {
        there.size == self.size
            && UNITS
                .iter()
                .any(|unit| there.changed == self.changed - self.changed.rem_euclid(*unit))
    }
}

pub(crate) fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
