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

use cell::AtHand;
use reply::Owed;

pub use bounds::HistoryBounds;
pub(super) use bounds::Retention;
pub(super) use cell::Handling;
pub(super) use magic::words_of;
pub(super) use plan::Leave;

#[derive(Default)]
pub(super) struct HistoryCells {
    most_marks: u32,
    /// The last cell that came to the front, if it is one of these.
    at_hand: Option<AtHand>,
    owed: Option<Owed>,
}

impl HistoryCells {
    pub(super) fn new(bounds: HistoryBounds) -> Self {
        Self {
            most_marks: bounds.marks,
            ..Self::default()
        }
    }

    /// A checkout is committed, and its reply waits for the process. No other cell starts before that reply.
    pub(super) fn owes_reply(&self) -> bool {
        self.owed.is_some()
    }
}
