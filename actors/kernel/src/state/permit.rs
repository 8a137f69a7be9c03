//! `PermitRenewed` and `PermitRevoked`: for how long the executor may run the cell's code.
//!
//! The executor counts a permit from its request, and the others from when they apply it, which is later. A successor revokes the permit
//! that it has waited out, by its number. If the executor has renewed it meanwhile, the log refuses.

use nbos_mesh::Permit;
use nbos_protocol::{CellSeq, Epoch};
use serde::{Deserialize, Serialize};

use super::{Applied, KernelState};

/// Names one permit of one run of a cell. The first has the number 0 and comes with `CellStarted`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PermitId {
    pub epoch: Epoch,
    pub seq: CellSeq,
    pub number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PermitRenewed {
    /// The permit that this one follows.
    pub after: PermitId,
    pub terms: Permit,
    /// The executor's node is being stopped on purpose.
    pub is_stopping: bool,
}

/// The newest permit of the running cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Granted {
    pub number: u64,
    pub terms: Permit,
    pub is_stopping: bool,
    /// No other permit follows: the cell is to be cut.
    pub is_revoked: bool,
}

impl Default for Granted {
    fn default() -> Self {
        Self {
            number: 0,
            terms: Permit::FIRST,
            is_stopping: false,
            is_revoked: false,
        }
    }
}

impl KernelState {
    /// None while no cell runs.
    pub(crate) fn permit(&self) -> Option<(PermitId, Granted)> {
        let id = PermitId {
            epoch: self.epoch,
            seq: self.running.as_ref()?.seq,
            number: self.granted.number,
        };
        Some((id, self.granted))
    }

    pub(super) fn permit_renewed(&mut self, command: &PermitRenewed) -> Applied {
        if !self.is_in_force(command.after) {
            return Applied::Stale;
        }
        self.granted = Granted {
            number: command.after.number + 1,
            terms: command.terms,
            is_stopping: command.is_stopping,
            is_revoked: false,
        };
        Applied::Renewed
    }

    pub(super) fn permit_revoked(&mut self, id: PermitId) -> Applied {
        if !self.is_in_force(id) {
            return Applied::Stale;
        }
        self.granted.is_revoked = true;
        Applied::Revoked
    }

    fn is_in_force(&self, id: PermitId) -> bool {
        self.permit()
            .is_some_and(|(newest, granted)| newest == id && !granted.is_revoked)
    }
}
