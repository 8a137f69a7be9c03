//! Takes the body of a frame straight into the store.
//!
//! This runs on a thread of the connection's own, because it hashes and writes every piece while the piece is in the processor's cache,
//! which blocks. From the first large chunk on, the thread has a low priority.

use std::time::Instant;

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::encoding::{Encoded, Encoding};
use crate::push::EXPRESS_BYTES;
use crate::store::Store;
use crate::user::User;
use crate::wire::{Broken, WITHIN_FRAME};
use crate::{BlobId, Error, background_pool};

/// Bytes that are read, hashed and written at a time. They fit the second-level cache of one core, and are wide enough for BLAKE3's lanes.
pub(crate) const PIECE: usize = 256 << 10;

/// Reads `len` bytes of the stream in any case, and returns the chunk's length in bytes of content. The outer error means that the stream
/// is broken, the inner error that the chunk cannot be taken.
pub(crate) async fn chunk(
    store: &Store,
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut Vec<u8>,
    id: BlobId,
    encoding: Encoding,
    len: usize,
    user: Option<User>,
) -> Result<Result<u64, Error>, Broken> {
    if len as u64 > EXPRESS_BYTES {
        background_pool::make_way();
    }
    match encoding {
        Encoding::Raw => raw(store, stream, buffer, id, len, user).await,
        Encoding::Zstd => {
            let mut bytes = vec![0; len];
            fill(stream, &mut bytes).await?;
            Ok(packed(store, id, bytes, user))
        }
    }
}

async fn raw(
    store: &Store,
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut Vec<u8>,
    id: BlobId,
    len: usize,
    user: Option<User>,
) -> Result<Result<u64, Error>, Broken> {
    buffer.resize(PIECE, 0);
    let mut arrival = if store.touch_for(&id, user, Instant::now()).is_some() {
        // The chunk has arrived in another way meanwhile. The bytes are read and dropped.
        Ok(None)
    } else {
        store.arrive(id, Encoding::Raw, len, user).map(Some)
    };
    let mut left = len;
    while left > 0 {
        let piece = &mut buffer[..left.min(PIECE)];
        fill(stream, piece).await?;
        left -= piece.len();
        let added = match &mut arrival {
            Ok(Some(arrival)) => arrival.add(piece),
            Ok(None) | Err(_) => Ok(()),
        };
        if let Err(error) = added {
            arrival = Err(error);
        }
    }
    let taken = arrival.and_then(|arrival| arrival.map_or(Ok(()), |arrival| arrival.finish(Instant::now())));
    Ok(taken.map(|()| len as u64))
}

fn packed(store: &Store, id: BlobId, bytes: Vec<u8>, user: Option<User>) -> Result<u64, Error> {
    let encoded = Encoded {
        encoding: Encoding::Zstd,
        bytes: bytes.into(),
    };
    let len = match encoded.decode() {
        Ok(raw) if BlobId::of(&raw) == id => raw.len() as u64,
        Ok(_) | Err(_) => return Err(Error::Corrupt(id)),
    };
    store.keep(id, &encoded, user, Instant::now())?;
    Ok(len)
}

async fn fill(stream: &mut (impl AsyncRead + Unpin), bytes: &mut [u8]) -> Result<(), Broken> {
    match tokio::time::timeout(WITHIN_FRAME, stream.read_exact(bytes)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.into()),
        Err(_elapsed) => Err(Broken::Stalled),
    }
}
