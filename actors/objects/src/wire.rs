//! The messages between nodes about chunks.
//!
//! Bulk bytes have connections of their own. Each frame on them is: header length `u32`, body length `u32` (little-endian), header
//! (bincode), body (the bytes of one chunk, or nothing). The dialing node sends requests, the accepting node answers; both may send the
//! next message before the last is answered. A mesh call asks for the port.

use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::BlobId;
use crate::encoding::Encoding;
use crate::handle::MAX_CHUNK;
use crate::store::Level;
use crate::user::User;

/// Mesh path at which a node tells its port.
pub(crate) const PATH: &str = "objects";
/// The purpose that both ends of a bulk connection prove to each other.
pub(crate) const PURPOSE: &str = "objects bulk 2";
/// Most chunks named in one frame: 16 KiB of names.
pub(crate) const MAX_IDS: usize = 512;
/// A header with that many names, their refusals included, is far below this.
const MAX_HEADER: u32 = 256 << 10;
/// Longest silence within a frame. A sender that has begun a frame waits for its own disk at most.
pub(crate) const WITHIN_FRAME: Duration = Duration::from_secs(15);

/// Mesh calls.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Question {
    /// The port for bulk connections.
    WhichPort,
    /// The chunks that are on their way into a log; the caller is about to sweep.
    WhichHeld,
}

/// The answer. The port is on the address of the mesh.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Port(pub(crate) u16);

/// A request of the dialing node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks which of these chunks the receiver has. Answered by `Known`. The receiver does not delete soon what it has, and expects the
    /// other chunks from the asking node. A chunk with a user counts as there only if that user has brought it.
    Ask {
        batch: u64,
        ids: Vec<(BlobId, Option<User>)>,
    },
    /// Brings a chunk as the body. Answered by `Taken`.
    Put {
        id: BlobId,
        encoding: Encoding,
        user: Option<User>,
    },
    /// Asks the receiver to flush these chunks to its disk. Answered by `Flushed`.
    Flush { batch: u64, ids: Vec<BlobId> },
    /// Asks for a chunk. Answered by `Chunk` or `Refused`.
    Get { id: BlobId },
    /// Tells that the bytes that came as this chunk were wrong, so that the receiver checks its copy. Not answered.
    Doubt { id: BlobId },
}

/// A message of the accepting node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// What the node knows of each chunk, in the order of the question.
    Known {
        batch: u64,
        held: Vec<Has>,
    },
    /// Asks the peer to push these chunks first, because a call here waits for them. Sent without a request.
    Hurry {
        ids: Vec<BlobId>,
    },
    Taken {
        id: BlobId,
        outcome: Result<Level, Refusal>,
    },
    Flushed {
        batch: u64,
        outcome: Result<(), Refusal>,
    },
    /// Brings the chunk as the body.
    Chunk {
        id: BlobId,
        encoding: Encoding,
    },
    Refused {
        id: BlobId,
        refusal: Refusal,
    },
}

/// What a node knows of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Has {
    /// The chunk is not there.
    Nothing,
    /// The chunk is not there yet, but another connection or call is bringing it.
    Coming,
    /// The chunk is there, at this level of safety.
    Held(Level),
}

/// Why a node did not do what the request asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The node does not have the chunk.
    Missing,
    /// The node's disk is full. The same request may succeed later.
    NoSpace,
    /// The bytes do not match the chunk's name, or the node's own copy does not. The copy was discarded.
    Corrupt,
    /// The node's store does not work.
    Storage(String),
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("the connection was closed")]
    Closed,
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("the peer sent an invalid chunk message: {0}")]
    Nonsense(String),
    #[error("the peer stopped in the middle of a message")]
    Stalled,
    #[error("the peer did not answer in time")]
    Silent,
    #[error("the connection was idle and was closed")]
    Idle,
}

/// Encodes a frame without its body.
pub(crate) fn head(message: &impl Serialize, body: usize) -> Result<Bytes, Broken> {
    let nonsense = |what: &dyn ToString| Broken::Nonsense(what.to_string());
    let header = codec::encode(message).map_err(|error| nonsense(&error))?;
    let mut frame = Vec::with_capacity(8 + header.len());
    for len in [header.len(), body] {
        let len = u32::try_from(len).map_err(|error| nonsense(&error))?;
        frame.extend_from_slice(&len.to_le_bytes());
    }
    frame.extend_from_slice(&header);
    Ok(frame.into())
}

pub(crate) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
    body: &[u8],
) -> Result<(), Broken> {
    let frame = head(message, body.len())?;
    stream.write_all(&frame).await?;
    stream.write_all(body).await?;
    stream.flush().await?;
    Ok(())
}

/// Reads the next frame's header, and returns how many bytes of body the caller has to read next. Waits for the first byte for as long as
/// the caller lets it. The future may not be dropped half-way if the connection is to go on.
pub(crate) async fn read_head<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<(T, usize), Broken> {
    let mut prefix = [0; 8];
    let first = stream.read(&mut prefix).await?;
    if first == 0 {
        return Err(Broken::Closed);
    }
    let rest = async {
        stream.read_exact(&mut prefix[first..]).await?;
        let len = |at: usize| u32::from_le_bytes([prefix[at], prefix[at + 1], prefix[at + 2], prefix[at + 3]]);
        let (header, body) = (len(0), len(4));
        if header > MAX_HEADER || u64::from(body) > MAX_CHUNK {
            return Err(Broken::Nonsense(format!("a frame of {header} and {body} bytes")));
        }
        let mut bytes = vec![0; header as usize];
        stream.read_exact(&mut bytes).await?;
        let message = codec::decode(&bytes).map_err(|error| Broken::Nonsense(error.to_string()))?;
        Ok((message, body as usize))
    };
    tokio::time::timeout(WITHIN_FRAME, rest)
        .await
        .unwrap_or(Err(Broken::Stalled))
}
