//! The record of cells that have their replies while their changes are still on their way to the log (`%nbos durable later`).
//!
//! Such a cell's `CellFinished` brings only this record. The changes follow as `StateScrubbed`, and the last of them deletes it. So a record
//! that outlives its executor tells the successor which cells are lost.

use nbos_protocol::CellSeq;
use nbos_protocol::internal::LostCells;
use serde::{Deserialize, Serialize};

use super::{Applied, Asker, KernelState, Record};

/// Stored as JSON, so that later versions can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Behind {
    /// The position of the newest cell that has its reply.
    pub seq: CellSeq,
    /// The number that its user sees beside that cell.
    pub newest: u64,
    /// The number of the last cell whose change the log has. The first cell of a session has number 1.
    pub safe: u64,
    /// The clients that have sent these cells.
    pub authors: Vec<Asker>,
}

/// The newest cell that has changed the session, and began while the log lacked an earlier change. No point has the state before it, so
/// `%undo` cannot count past it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unkept {
    pub seq: CellSeq,
}

impl Record for Behind {
    const KEY: &'static str = "@behind";
}

impl Record for Unkept {
    // Older versions take every key that begins with "@behind" for a record, and not for a setting.
    const KEY: &'static str = "@behind.unkept";
}

impl Behind {
    pub(crate) fn cells(&self) -> LostCells {
        LostCells::new(self.safe, self.newest)
    }
}

impl KernelState {
    /// The user knows of the loss; from level 3 on, `GapsTold` says so. No process holds the record, so the session keeps its version.
    pub(super) fn loss_told(&mut self, seq: CellSeq) -> Applied {
        if Behind::of(self).is_none_or(|behind| behind.seq != seq) {
            return Applied::Stale;
        }
        self.manifest.remove(Behind::KEY);
        Applied::Noted
    }
}
