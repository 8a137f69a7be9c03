//! A snapshot travels in pieces, so that no state is too large for a message: pure.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{SnapshotMeta, Vote};

/// A piece fits into one envelope of the mesh, so that other messages pass between two pieces.
const PIECE_BYTES: usize = 768 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) whole: Whole,
    at: usize,
    bytes: Bytes,
}

/// Tells one snapshot of one leader from all others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Whole {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    size: usize,
}

/// The pieces that a follower has so far.
#[derive(Debug, Default)]
pub(crate) struct Arrival {
    of: Option<Whole>,
    bytes: Vec<u8>,
}

/// An empty state has one piece.
pub(crate) fn pieces(vote: Vote, meta: SnapshotMeta, state: Bytes) -> impl Iterator<Item = Piece> {
    let size = state.len();
    let whole = Whole { vote, meta, size };
    (0..size.max(1)).step_by(PIECE_BYTES).map(move |at| Piece {
        whole: whole.clone(),
        at,
        bytes: state.slice(at..size.min(at + PIECE_BYTES)),
    })
}

impl Piece {
    pub(crate) fn is_last(&self) -> bool {
        self.at + self.bytes.len() == self.whole.size
    }
}

impl Arrival {
    /// Returns the state with its last piece.
    ///
    /// # Errors
    /// When the piece does not follow those that are here. Its sender begins again.
    pub(crate) fn take(&mut self, piece: &Piece) -> Result<Option<Bytes>, &'static str> {
        if piece.at == 0 {
            self.of = Some(piece.whole.clone());
            self.bytes = Vec::new();
        }
        if self.of.as_ref() != Some(&piece.whole) || self.bytes.len() != piece.at {
            return Err("a piece of a snapshot came out of order");
        }
        self.bytes.extend_from_slice(&piece.bytes);
        Ok(piece.is_last().then(|| std::mem::take(self).bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(term: u64, size: usize) -> (Bytes, Vec<Piece>) {
        let state: Bytes = (0..size).map(|at| (at % 251) as u8 ^ term as u8).collect();
        let vote = Vote::new_committed(term, 1);
        (state.clone(), pieces(vote, SnapshotMeta::default(), state).collect())
    }

    #[test]
    fn a_state_of_any_size_arrives_whole() {
        for size in [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES] {
            let (state, pieces) = cut(1, size);
            let mut arrival = Arrival::default();
            let (last, others) = pieces.split_last().unwrap();
            assert!(others.iter().all(|piece| arrival.take(piece) == Ok(None)));
            assert!(arrival.take(last) == Ok(Some(state)), "{size} bytes");
        }
    }

    #[test]
    fn pieces_of_two_leaders_are_never_mixed_and_none_is_left_out() {
        let ((_, old), (state, new)) = (cut(1, 3 * PIECE_BYTES), cut(2, 3 * PIECE_BYTES));
        let mut arrival = Arrival::default();
        assert_eq!((arrival.take(&old[0]), arrival.take(&new[0])), (Ok(None), Ok(None)));
        assert!(arrival.take(&old[1]).is_err() && arrival.take(&new[2]).is_err());
        assert_eq!(arrival.take(&new[1]), Ok(None));
        assert!(arrival.take(&new[1]).is_err(), "a piece that comes twice");
        assert!(arrival.take(&new[2]) == Ok(Some(state)));
    }
}
