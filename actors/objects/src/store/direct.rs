//! Reads and writes a chunk's file past the page cache.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

/// Direct transfers need addresses and lengths that are multiples of the disk's sector, which is no larger than this.
const ALIGN: usize = 4096;

/// The content of a file that is written in one call.
pub(super) struct Gathered {
    memory: Vec<u8>,
    start: usize,
}

impl Gathered {
    pub(super) fn with_room(len: usize) -> Self {
        let mut memory = Vec::with_capacity(len + ALIGN);
        let start = aligned(&memory);
        memory.resize(start, 0);
        Self { memory, start }
    }

    pub(super) fn add(&mut self, piece: &[u8]) {
        self.memory.extend_from_slice(piece);
    }

    /// False if all had to go through the page cache, because the file system has refused.
    pub(super) fn write(&self, file: &File) -> io::Result<bool> {
        let content = &self.memory[self.start..];
        let sectors = &content[..content.len() / ALIGN * ALIGN];
        // The ordinary write below meets a fault of the disk again, and reports it.
        let is_direct = directly(file, || file.write_all_at(sectors, 0)).is_ok();
        let done = if is_direct { sectors.len() } else { 0 };
        file.write_all_at(&content[done..], done as u64)?;
        Ok(is_direct)
    }
}

/// None unless the file has `len` bytes and gives them in one call.
pub(super) fn read(file: &File, len: usize) -> Option<Bytes> {
    let room = (len + 1).next_multiple_of(ALIGN);
    let mut memory = vec![0; room + ALIGN];
    let start = aligned(&memory);
    let count = directly(file, || file.read_at(&mut memory[start..][..room], 0)).ok()?;
    (count == len).then(|| Bytes::from(memory).slice(start..start + len))
}

fn aligned(memory: &[u8]) -> usize {
    memory.as_ptr().addr().wrapping_neg() % ALIGN
}

#[cfg(target_os = "linux")]
fn directly<T>(file: &File, transfer: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    use rustix::fs::{OFlags, fcntl_setfl};

    fcntl_setfl(file, OFlags::DIRECT)?;
    let done = transfer();
    fcntl_setfl(file, OFlags::empty())?;
    done
}

#[cfg(not(target_os = "linux"))]
fn directly<T>(_file: &File, _transfer: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_write_goes_through_the_page_cache() {
        let file = tempfile::tempfile().expect("a file");
        // No disk takes memory at an odd address.
        let mut gathered = Gathered::with_room(2 * ALIGN);
        gathered.add(&[0]);
        gathered.start += 1;
        gathered.add(&[7; ALIGN + 5]);
        gathered.write(&file).expect("writes");
        assert_eq!(io::read_to_string(&file).expect("reads"), "\x07".repeat(ALIGN + 5));
    }
}
