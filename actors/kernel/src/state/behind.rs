//! The record of cells that have their replies while their changes are still on their way to the log (`%nbos durable later`).
//!
//! Such a cell's `CellFinished` brings only this record. The changes follow as `StateScrubbed`, and the last of them deletes it. So a record
//! that outlives its executor tells the successor which cells are lost.

use nbos_protocol::{CellSeq, Subcode};
use serde::{Deserialize, Serialize};

use super::{Applied, KernelState, Record};

/// Stored as JSON, so that later versions can add fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Behind {
    /// The position of the newest cell that has its reply.
    pub seq: CellSeq,
    /// The number that its user sees beside that cell.
    pub newest: u64,
    /// The number of the last cell whose change the log has. The first cell of a session has number 1.
    pub safe: u64,
}

impl Record for Behind {
    const KEY: &'static str = "@behind";
}

impl Behind {
    /// The sentence for the user, once the changes are lost.
    pub(crate) fn loss(self) -> String {
        let place = match self.safe {
            0 => "its beginning".to_owned(),
            safe => format!("its last safe cell, [{safe}]"),
        };
        let cells = match self.safe + 1 {
            first if first < self.newest => format!("cells [{first}] to [{}]", self.newest),
            first if first == self.newest => format!("cell [{first}]"),
            _ => "the code that ran after it".to_owned(),
        };
        format!(
            "{}: the session is back at {place}. Run {cells} again: with `%nbos durable later` the reply came before the change was on \
             other hosts",
            Subcode::SessionWentBack
        )
    }
}

impl KernelState {
    /// The user knows of the loss. No process holds the record, so the session keeps its version.
    pub(super) fn loss_told(&mut self, seq: CellSeq) -> Applied {
        if Behind::of(self).is_none_or(|behind| behind.seq != seq) {
            return Applied::Stale;
        }
        self.manifest.remove(Behind::KEY);
        Applied::Noted
    }
}
