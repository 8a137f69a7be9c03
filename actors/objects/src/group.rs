//! A part of a session's state, and the chunks that hold its large buffers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::BlobId;

/// Variables come at this rank and later; what comes before is needed to rebuild them.
pub const FIRST_DEFERRABLE_RANK: u8 = 3;

/// Bytes of every chunk of a buffer but its last.
pub const CHUNK_BYTES: u64 = 4 << 20;

/// How the keys begin of groups that a process asks for: `PART_PREFIX` in `nbos_kernel/packages/parcel.py`. Most hosts have the files in
/// them already.
const ON_REQUEST: &str = "@packed:";

/// The Python child made its bytes and only a Python child reads them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub key: String,
    /// Variables it holds; none for ambient state.
    pub names: Vec<String>,
    /// Order of application: ambient state, imports, classes and functions, variables, history.
    pub rank: u8,
    /// Small enough for the log.
    pub inline: Bytes,
    pub buffers: Vec<Buffer>,
}

/// Raw memory of a group's objects, in the object stores of a quorum of the replicas' hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Buffer {
    pub size: u64,
    /// In order; each of [`CHUNK_BYTES`], the last one shorter.
    pub chunks: Vec<BlobId>,
}

impl Group {
    /// Bytes that are not in the log.
    pub fn stored_bytes(&self) -> u64 {
        self.buffers.iter().map(|buffer| buffer.size).sum()
    }

    pub fn bytes(&self) -> u64 {
        self.inline.len() as u64 + self.stored_bytes()
    }

    /// Whether a process gets it only when it asks for it.
    pub fn is_on_request(&self) -> bool {
        self.key.starts_with(ON_REQUEST)
    }

    pub fn chunks(&self) -> impl Iterator<Item = &BlobId> {
        self.buffers.iter().flat_map(|buffer| &buffer.chunks)
    }
}
