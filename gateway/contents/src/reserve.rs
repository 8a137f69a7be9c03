//! Keeps one user's uploads and copies from taking the last room on the disk of the homes, as the helper keeps their kernels from it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use nbos_protocol::internal::ErrorCode;
use nbos_web::Error;
use parking_lot::Mutex;

use crate::{ApiPath, Contents};

/// A user may take as much of the reserve as is left afterwards. For notebooks it is this many times as much, so that a user whose upload
/// was refused can still save their work.
const FOR_NOTEBOOKS: u64 = 3;

#[derive(Debug)]
pub(crate) struct Reserve {
    bytes: u64,
    taken: Mutex<Taken>,
}

/// What each home has taken of the reserve. Pure.
#[derive(Debug, Default)]
struct Taken {
    room: u64,
    homes: BTreeMap<PathBuf, u64>,
}

struct Write<'a> {
    home: &'a Path,
    bytes: u64,
    share: u64,
}

impl Reserve {
    pub(crate) fn new(bytes: u64) -> Self {
        Self {
            bytes,
            taken: Mutex::default(),
        }
    }
}

impl Contents {
    /// Comes before the file at `place` gets this size.
    pub(crate) fn claim_space(&self, path: &ApiPath, place: &Path, size: u64) -> Result<(), Error> {
        let Some(reserve) = &self.reserve else { return Ok(()) };
        // The write itself tells what is wrong with the disk.
        let Ok(disk) = nix::sys::statvfs::statvfs(&self.root) else {
            return Ok(());
        };
        let [all, room] =
            [disk.blocks(), disk.blocks_available()].map(|blocks| blocks.saturating_mul(disk.fragment_size()));
        let blocks = |bytes: u64| bytes.next_multiple_of(disk.fragment_size().max(1));
        let before = fs::metadata(place).map_or(0, |known| known.len());
        let write = Write {
            home: &self.root,
            bytes: blocks(size).saturating_sub(blocks(before)),
            share: if path.is_notebook() { FOR_NOTEBOOKS } else { 1 },
        };
        // A small disk keeps a quarter of its size at most.
        if reserve.taken.lock().admits(&write, room, reserve.bytes.min(all / 4)) {
            return Ok(());
        }
        let why = format!(
            "{path} is not written: the last {} MiB of the disk are kept for other users; delete files, also those in .Trash",
            room >> 20
        );
        Err(Error::Refused(ErrorCode::DiskReserveTaken.refusal(why)))
    }
}

impl Taken {
    fn admits(&mut self, write: &Write<'_>, room: u64, reserve: u64) -> bool {
        let gained = room.saturating_sub(std::mem::replace(&mut self.room, room));
        self.homes.retain(|_, taken| {
            *taken = taken.saturating_sub(gained);
            *taken > 0 && room < reserve
        });
        let left = room.saturating_sub(write.bytes);
        let more = write.bytes.min(reserve.saturating_sub(left));
        if more == 0 {
            return true;
        }
        let taken = self.homes.get(write.home).unwrap_or(&0) + more;
        let fits = taken <= left.saturating_mul(write.share);
        if fits {
            self.homes.insert(write.home.to_owned(), taken);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_half_of_the_reserve_and_more_for_notebooks() {
        let mut taken = Taken::default();
        let mut admits = |home: &str, bytes, share, room| {
            let home = Path::new(home);
            taken.admits(&Write { home, bytes, share }, room, 1_000)
        };
        assert!(!admits("ada", 9_000, 1, 5_000));
        assert!(!admits("ada", 4_501, 1, 5_000));
        assert!(admits("ada", 4_400, 1, 5_000));
        assert!(admits("ada", 100, 1, 600));
        assert!(!admits("ada", 1, 1, 500));
        assert!(admits("ada", 0, 1, 500), "a file that does not grow takes nothing");
        assert!(admits("ada", 100, FOR_NOTEBOOKS, 500));
        assert!(admits("bob", 200, 1, 400));
        assert!(!admits("ada", 1, FOR_NOTEBOOKS, 200));
        assert!(admits("ada", 400, 1, 900), "files were deleted");
    }
}
