//! The executor's side of invariant 3: a cell's code runs only while a permit from the log lasts.
//!
//! The guard stops the cell's processes when the permit is over, and the next permit lets them go on. So an executor in doubt waits, and
//! only the log ends its cell. A kernel with one replica has no successor to fear, and needs no permit.

use std::time::Duration;

use nbos_mesh::Permit;
use nbos_protocol::internal::ErrorCode;

use super::turn::{Cell, Phase};
use super::{Core, Micros, micros};
use crate::state::{AbortReason, Applied, Command, PermitRenewed};

/// A shorter pause is not worth a line in the cell's output.
const TELL_AFTER_US: Micros = 2_000_000;

/// The permit of the cell at hand, by this replica's clock.
#[derive(Default)]
pub(super) struct OwnPermit {
    msg_id: String,
    /// When the cell's start was first proposed.
    began: Micros,
    until: Micros,
    renew_at: Micros,
    /// When the renewal that is on its way was asked for.
    asked_at: Option<Micros>,
    /// The user was told that the cell is paused.
    told: bool,
}

impl OwnPermit {
    /// The start of this cell is proposed. An earlier proposal of the same start may be the one that the log takes, so that one counts.
    pub(super) fn begin(&mut self, msg_id: &str, now: Micros) {
        if self.msg_id != msg_id {
            msg_id.clone_into(&mut self.msg_id);
            self.began = now;
        }
        (self.asked_at, self.told) = (None, false);
        self.count(self.began, Permit::FIRST);
    }

    fn count(&mut self, from: Micros, terms: Permit) {
        self.until = from + micros(terms.lasts);
        self.renew_at = from + micros(terms.renew_after());
    }
}

impl Core {
    /// The time at which the running cell's processes are to be stopped. None when nothing limits them.
    pub(crate) fn runs_until(&self) -> Option<Micros> {
        (self.turn.is_running() && !self.members.is_alone()).then_some(self.permit.until)
    }

    /// The code of the cell at hand may begin.
    pub(super) fn has_permit(&self) -> bool {
        self.members.is_alone() || self.step.now < self.permit.until
    }

    /// The running cell's processes are stopped.
    pub(super) fn is_paused(&self) -> bool {
        self.turn.is_running() && !self.has_permit()
    }

    /// A successor may have cut the cell before this one already, and its error must not stop a cell that was sent afterwards.
    pub(super) fn may_follow_a_cut(&self, msg_id: &str) -> bool {
        // The permit is not renewed while the process loads, which can take minutes.
        let is_loading = matches!(self.turn.phase(), Some(Phase::Ready { .. })) && !self.child_is_current();
        self.log.state().running().is_some() && !self.has_permit() && !is_loading && !self.has_taken(msg_id)
    }

    /// Asks for the next permit when that is due, and gives the cell up when there will be none.
    pub(super) fn advance_permit(&mut self) {
        let (Some((id, granted)), Some(phase)) = (self.log.state().permit(), self.turn.phase()) else {
            return;
        };
        let is_at_stake = match *phase {
            _ if phase.seq() != Some(id.seq) || !self.is_executor() => return,
            Phase::Ready { seq } if granted.is_revoked => return self.cut_cell(seq, AbortReason::CutOff, None),
            _ if granted.is_revoked => return self.fence(),
            // A cell that waits for its process has done no work yet.
            Phase::Ready { .. } => self.child_is_current() && !self.has_permit(),
            Phase::Running { .. } | Phase::Storing { .. } => !self.members.is_alone(),
            _ => return,
        };
        let (now, is_stopping) = (self.step.now, self.is_stopping());
        let is_due = is_at_stake && now >= self.permit.renew_at || is_stopping != granted.is_stopping;
        if is_due && self.permit.asked_at.is_none() {
            self.permit.asked_at = Some(now);
            let age = Duration::from_micros(now.saturating_sub(self.permit.began));
            self.propose(Command::PermitRenewed(PermitRenewed {
                after: id,
                terms: self.timing.permit(age),
                is_stopping,
            }));
        }
        self.attend_pause();
    }

    /// The log has taken this replica's request for a permit, or has refused it.
    pub(super) fn renewal_applied(&mut self, renewal: &PermitRenewed, applied: Applied) {
        if let (Some(asked_at), Applied::Renewed) = (self.permit.asked_at.take(), applied) {
            self.permit.count(asked_at, renewal.terms);
        }
    }

    /// The user does not want to wait for the other hosts any longer.
    pub(super) fn gives_up_pause(&mut self) -> bool {
        let seq = self.turn.phase().and_then(Phase::seq);
        let Some(seq) = seq.filter(|_| self.is_paused() && self.permit.told) else {
            return false;
        };
        if let Some(cell) = self.turn.cell_mut() {
            cell.abandon();
        }
        self.fence();
        self.tell_end_ahead(seq);
        true
    }

    fn attend_pause(&mut self) {
        let (now, is_paused) = (self.step.now, self.is_paused());
        if let Some(cell) = self.turn.cell_mut().filter(|_| is_paused) {
            // A stopped process misses no deadline.
            cell.hear(now);
        }
        // A node that has stood still asks for its permit only now, and gets it at once.
        let since = self.permit.until.max(self.permit.asked_at.unwrap_or(now));
        let code = ErrorCode::HostSilent;
        if is_paused && !self.permit.told && now >= since + TELL_AFTER_US && !self.stood_still() {
            self.permit.told = true;
            let host = self.members.host();
            self.tell(&format!(
                "[{code}] the cell is paused, because {host} cannot reach most of this kernel's hosts. It goes on when they answer. \
                 Interrupt ends the cell, and its changes are lost\n"
            ));
        } else if !is_paused && self.permit.told && self.turn.cell().is_some_and(Cell::is_running) {
            self.permit.told = false;
            self.tell(&format!("[{code}] the hosts answer again, and the cell goes on\n"));
        }
    }
}
