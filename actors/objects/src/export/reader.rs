//! Reads an export as its bytes arrive, and checks every one of them.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use nbos_protocol::Refusal;

use super::{BLOCK, CHUNKS, INDEX, INDEX_HASH, Index, ZEROS, damaged, header, padding};
use crate::{BlobId, Buffer, MAX_CHUNK};

/// The largest image in base64, with room for its names.
const MAX_INDEX: usize = 64 << 20;

/// A piece of an export that has been checked.
#[derive(Debug)]
#[non_exhaustive]
pub enum Part {
    /// The index comes first.
    Index(Box<Index>),
    Chunk(BlobId, Bytes),
}

/// The reader keeps one entry in memory at a time.
#[derive(Default)]
pub struct Reader {
    arrived: BytesMut,
    stage: Stage,
}

#[derive(Default)]
enum Stage {
    #[default]
    Index,
    Hash(Box<Index>, BlobId),
    Chunks(Expected),
    Ended,
}

/// A store may have the chunk from another user. So an import counts only with the bytes of every chunk that it names.
struct Expected {
    /// The size of each chunk, once it has come.
    sizes: BTreeMap<BlobId, Option<u64>>,
    buffers: Vec<Buffer>,
    /// Quotas go by the sizes in the index, so no more than these bytes may still come.
    left: u64,
}

impl Reader {
    pub fn push(&mut self, bytes: &[u8]) {
        self.arrived.extend_from_slice(bytes);
    }

    /// Whether [`Self::next_part`] has an entry to work on, or an error to give.
    pub fn is_ready(&self) -> bool {
        !matches!(self.whole_entry(), Ok(None))
    }

    /// The next part, or none until more has arrived.
    ///
    /// # Errors
    /// `NB0468` or `NB0469`.
    pub fn next_part(&mut self) -> Result<Option<Part>, Refusal> {
        while let Some((name, size)) = self.whole_entry()? {
            self.arrived.advance(BLOCK);
            let content = self.arrived.split_to(size).freeze();
            if self.arrived.split_to(padding(size)).iter().any(|byte| *byte != 0) {
                return Err(damaged(format!("there are stray bytes behind {name}")));
            }
            if let Some(part) = self.take(&name, content)? {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    /// The file has no more bytes.
    ///
    /// # Errors
    /// `NB0468` unless it was complete.
    pub fn finish(&self) -> Result<(), Refusal> {
        match self.stage {
            Stage::Ended => Ok(()),
            Stage::Index | Stage::Hash(..) | Stage::Chunks(_) => Err(damaged("it ends too early")),
        }
    }

    /// The name and size of the next entry, once all of it has arrived. The end of the archive is an entry without a name.
    fn whole_entry(&self) -> Result<Option<(String, usize)>, Refusal> {
        let most = match self.stage {
            Stage::Ended if !self.arrived.is_empty() => return Err(damaged("there are bytes behind its end")),
            Stage::Index => MAX_INDEX,
            Stage::Hash(..) | Stage::Chunks(_) | Stage::Ended => MAX_CHUNK as usize,
        };
        let Some(block) = self.arrived.get(..BLOCK) else {
            return Ok(None);
        };
        let entry = match block == &ZEROS[..BLOCK] {
            true => Some((String::new(), BLOCK)),
            false => parse(block).filter(|(_, size)| *size <= most),
        };
        let (name, size) = entry.ok_or_else(|| damaged("an entry has no valid header"))?;
        Ok((self.arrived.len() >= BLOCK + size + padding(size)).then_some((name, size)))
    }

    fn take(&mut self, name: &str, content: Bytes) -> Result<Option<Part>, Refusal> {
        let chunk = name.strip_prefix(CHUNKS).and_then(BlobId::from_hex);
        let (stage, part) = match (std::mem::take(&mut self.stage), name, chunk) {
            (Stage::Index, INDEX, _) => {
                let index = Box::new(Index::from_json(&content)?);
                (Stage::Hash(index, BlobId::of(&content)), None)
            }
            (Stage::Hash(index, hash), INDEX_HASH, _) if content == hash.to_string() => {
                (Stage::Chunks(Expected::of(&index)), Some(Part::Index(index)))
            }
            (Stage::Hash(..), ..) => return Err(damaged("its index does not match its hash")),
            (Stage::Chunks(mut expected), _, Some(id)) => {
                expected.take(id, &content)?;
                (Stage::Chunks(expected), Some(Part::Chunk(id, content)))
            }
            (Stage::Chunks(expected), "", _) if content == ZEROS[..BLOCK] => {
                expected.check_complete()?;
                (Stage::Ended, None)
            }
            _ => return Err(damaged(format!("it has the unexpected entry {name:?}"))),
        };
        self.stage = stage;
        Ok(part)
    }
}

impl Expected {
    fn of(index: &Index) -> Self {
        let groups = index.image.groups.iter();
        Self {
            sizes: index.image.chunks().into_iter().map(|id| (id, None)).collect(),
            buffers: groups.flat_map(|group| &group.buffers).cloned().collect(),
            left: index.image.stored_bytes(),
        }
    }

    fn take(&mut self, id: BlobId, content: &[u8]) -> Result<(), Refusal> {
        let size = content.len() as u64;
        match self.sizes.get_mut(&id) {
            Some(known @ None) if size <= self.left && BlobId::of(content) == id => {
                (*known, self.left) = (Some(size), self.left - size);
                Ok(())
            }
            Some(None) => Err(damaged("a chunk does not match its hash or its size")),
            Some(Some(_)) | None => Err(damaged("it has a chunk that its index does not expect")),
        }
    }

    fn check_complete(&self) -> Result<(), Refusal> {
        let is_whole = |buffer: &Buffer| {
            let size: Option<u64> = buffer.chunks.iter().map(|id| self.sizes[id]).sum();
            size == Some(buffer.size)
        };
        match self.buffers.iter().all(is_whole) {
            true => Ok(()),
            false => Err(damaged("it lacks bytes that its index names")),
        }
    }
}

fn parse(block: &[u8]) -> Option<(String, usize)> {
    let read = tar::Header::from_byte_slice(block);
    let name = String::from_utf8(read.path_bytes().into_owned()).ok()?;
    let size = usize::try_from(read.entry_size().ok()?).ok()?;
    let fits = (1..=read.as_old().name.len()).contains(&name.len());
    (fits && block == header(&name, size).as_bytes()).then_some((name, size))
}
