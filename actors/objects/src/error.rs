//! The errors of this crate.

use std::io;
use std::sync::Arc;

use nbos_protocol::internal::{Coded, ErrorCode};

use crate::BlobId;

/// An error of this crate. Codes are documented in `docs/errors/`.
///
/// Can be cloned, because some are kept and returned later.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Neither this node nor any of the peers that were asked has the chunk.
    #[error("chunk {0} is nowhere to be found")]
    NotFound(BlobId),
    /// A disk is full. Nothing was acknowledged, and the same call succeeds when there is room.
    #[error("no space left on the disk of {host} for chunk {id}")]
    NoSpace {
        /// The chunk.
        id: BlobId,
        /// The host with the full disk: a peer's name, or `this host`.
        host: String,
    },
    /// The bytes of a copy do not match the chunk's name. The copy is discarded.
    #[error("a copy of chunk {0} is damaged")]
    Corrupt(BlobId),
    /// Too few peers acknowledged a copy in time.
    #[error("chunk {id} is stored on {acknowledged} of the {need} peers that need it: {reasons}")]
    NotEnough {
        /// The chunk.
        id: BlobId,
        /// How many acknowledgements were needed.
        need: usize,
        /// How many came.
        acknowledged: usize,
        /// The last answer or failure of each other peer, for people.
        reasons: String,
    },
    /// The store's files cannot be used.
    #[error("the chunk store cannot {what}: {source}")]
    Storage {
        /// What the store tried to do.
        what: &'static str,
        /// The system's error.
        source: Arc<io::Error>,
    },
    /// The chunk is larger than a chunk may be.
    #[error("a chunk of {len} bytes is over the limit of {limit}")]
    TooLarge {
        /// Its size in bytes.
        len: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The chunk did not arrive within the time given.
    #[error("chunk {id} did not arrive in time: {reasons}")]
    Late {
        /// The chunk.
        id: BlobId,
        /// The last answer or failure of each peer, for people.
        reasons: String,
    },
    /// The store of cold copies cannot be used.
    #[error("the S3 store cannot be used: {0}")]
    Cold(String),
    /// The actor of this crate could not be started.
    #[error("the objects actor could not be started: {0}")]
    Supervision(#[source] Arc<nbos_supervision::Error>),
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::NotFound(_) => ErrorCode::ChunkMissing,
            Self::NoSpace { .. } => ErrorCode::ChunkDiskFull,
            Self::Corrupt(_) => ErrorCode::ChunkDamaged,
            Self::NotEnough { .. } => ErrorCode::ChunkCopiesMissing,
            Self::Storage { .. } => ErrorCode::ChunkStoreUnusable,
            Self::TooLarge { .. } => ErrorCode::ChunkTooLarge,
            Self::Late { .. } => ErrorCode::ChunkLate,
            Self::Cold(_) => ErrorCode::ColdStoreUnusable,
            Self::Supervision(error) => error.error_code(),
        }
    }
}
