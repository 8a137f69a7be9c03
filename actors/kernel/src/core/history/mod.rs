//! The executor's side of the session's history: which points are made and dropped, and the cells that it answers itself.
//!
//! `%undo`, `%redo`, `%checkout`, `%mark` and `%forget` are cells that run no code. So they keep their place in the queue, act once for each
//! request, and work in every front end. A checkout commits the way to its point as an ordinary delta, which the executor's process applies
//! as a standby does.

mod bounds;
mod cell;
mod magic;
mod plan;
mod reply;
mod texts;

use bounds::Trims;
use cell::AtHand;
use reply::Owed;

pub use bounds::HistoryBounds;
pub(super) use magic::words_of;

pub(super) struct Keeper {
    bounds: HistoryBounds,
    /// The most bytes that the session's owner may store.
    quota: Option<u64>,
    trims: Trims,
    /// The last cell that came to the front, if it is one of these.
    at_hand: Option<AtHand>,
    owed: Option<Owed>,
}

impl Keeper {
    pub(super) fn new(bounds: HistoryBounds, quota: Option<u64>) -> Self {
        Self {
            bounds,
            quota,
            trims: Trims::default(),
            at_hand: None,
            owed: None,
        }
    }

    /// A checkout is committed, and its reply waits for the process. No other cell starts before that reply.
    pub(super) fn owes_reply(&self) -> bool {
        self.owed.is_some()
    }
}
