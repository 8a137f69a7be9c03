//! The frames of bulk connections for the fuzzer in `integration/fuzz/`.

use crate::encoding::{self, Encoding};
use crate::wire::{self, Answer, Has, Request};
use crate::{BlobId, MAX_CHUNK};

/// A question, its answer, and the frame that brings this compressed chunk.
pub fn frames(packed: &[u8]) -> Vec<Vec<u8>> {
    let (batch, id, encoding, user) = (1, BlobId::of(packed), Encoding::Zstd, None);
    let (ids, held) = (vec![(id, None)], vec![Has::Nothing]);
    let frames = [
        wire::head(&Request::Ask { batch, ids }, 0).map(Vec::from),
        wire::head(&Answer::Known { batch, held }, 0).map(Vec::from),
        wire::head(&Request::Put { id, encoding, user }, packed.len()).map(|head| [&head, packed].concat()),
    ];
    frames.into_iter().flatten().collect()
}

/// Reads a frame of either direction. None if it is refused.
pub async fn read(mut frame: &[u8]) -> Option<()> {
    let answer = wire::read_head::<Answer>(&mut { frame }).await;
    match wire::read_head(&mut frame).await {
        Ok((Request::Put { encoding, .. }, size)) => {
            let content = encoding::decode(encoding, frame.get(..size)?).ok()?;
            assert!(content.len() as u64 <= MAX_CHUNK);
            Some(())
        }
        request => (request.is_ok() || answer.is_ok()).then_some(()),
    }
}
