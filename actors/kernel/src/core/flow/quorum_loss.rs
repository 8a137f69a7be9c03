//! What happens to requests when the log takes nothing, because most of the kernel's hosts are gone: their clients are told in time, and
//! what they were told has failed does not happen later.
//!
//! A cell that has not started is given up after [`QUORUM_TIMEOUT_US`]. Its `CellStarted` may still reach the log when the hosts come back;
//! this replica then ends that cell without running it. A replica that is yet to become the executor cannot speak to clients: it
//! takes no requests, and their gateway tells them.

use nbos_protocol::CellSeq;
use nbos_protocol::internal::{ErrorCode, KernelReply};

use crate::core::role::Acting;
use crate::core::turn::Phase;
use crate::core::{Core, Micros};
use crate::state::{AbortReason, SavePoint};

/// Shorter than the minute for which gateways wait, so that a cell is given up here before its gateway says so.
pub(in crate::core) const QUORUM_TIMEOUT_US: Micros = 55_000_000;

/// A take-over takes a second or two; a take-over that is not in the log by then finds no majority.
const TAKE_OVER_US: Micros = 5_000_000;

/// A cell that was sent here after the loss of an executor may have run there, with a result that only lost hosts know of.
fn unreachable() -> String {
    let why = "most of this kernel's hosts do not answer; unless the cell had begun on one of them, it has not run and will not";
    ErrorCode::KernelUnreachable.error(why).to_string()
}

impl Core {
    /// This replica would have to become the executor first, and cannot.
    pub(super) fn cannot_take_over(&mut self) -> bool {
        self.log.is_silent_for(TAKE_OVER_US + 1, &mut self.step) && matches!(self.acting(), Acting::Vacant)
    }

    /// Ends what has waited too long for the log.
    pub(in crate::core) fn check_quorum(&mut self) {
        self.give_up_restarts();
        if !self.log.is_silent_for(QUORUM_TIMEOUT_US, &mut self.step) {
            return;
        }
        match self.turn.phase() {
            Some(Phase::Starting) => self.give_up_start(),
            Some(&Phase::Committing { seq }) => self.tell_end_ahead(seq),
            _ => {}
        }
        // The cells behind one that has begun are the rest of its user's work, and wait as long as a successor would.
        let is_patient = self.turn.has_begun() && !self.log.is_silent_for(self.lease.grace_period(), &mut self.step);
        if self.acting_here() && !is_patient {
            self.turn.refuse_queue(
                QUORUM_TIMEOUT_US,
                "KernelUnreachable",
                &unreachable(),
                &mut self.clients,
                &mut self.step,
            );
        }
    }

    fn give_up_start(&mut self) {
        let Some(cell) = self.turn.take() else {
            return;
        };
        self.log.withdraw_start(cell.msg_id());
        self.gpus.give_back(&mut self.step);
        // Otherwise it was handed here by the executor, which answers for it.
        if self.acting_here() {
            self.turn.refuse(
                &cell,
                "KernelUnreachable",
                &unreachable(),
                &mut self.clients,
                &mut self.step,
            );
        }
    }

    /// The running cell has ended, and the log has yet to take its end. A cell that was cut has no other end than that, so its client is told
    /// now. Of any other cell it is open whether its change will be kept.
    fn tell_end_ahead(&mut self, seq: CellSeq) {
        // A successor lets a cell with `resume=True` go on, whatever this replica has proposed.
        let point = self.log.newest_record(|point: &SavePoint| &point.msg_id);
        let may_go_on = point.is_some_and(|point| point.resumes_unasked);
        let Some(mut cell) = self.turn.take() else {
            return;
        };
        match self.log.proposed_cut(seq).filter(|_| !may_go_on).cloned() {
            Some(aborted) if cell.tell_end() => {
                self.turn
                    .announce_cut(&cell, &aborted, &mut self.clients, &mut self.step);
                cell.forget_origins();
            }
            None if cell.tell_waiting() => {
                let text = &format!(
                    "[{}] the cell has run; its result waits until most of this kernel's hosts answer again\n",
                    ErrorCode::KernelUnreachable
                );
                let header = Some(cell.header().clone());
                // None of its outputs: their last number is given away already.
                self.clients.warn(header, text, &mut self.step);
            }
            Some(_) | None => {}
        }
        self.turn.begin(cell);
    }

    /// A restart empties the session: after its user was told that it failed, it must not come.
    fn give_up_restarts(&mut self) {
        let is_old = |since: Micros| self.step.reached(since + QUORUM_TIMEOUT_US);
        if !self.log.is_restarting() && self.restarts.due_since().is_some_and(is_old) {
            let why = "most of this kernel's hosts do not answer; it was not restarted";
            let reply = KernelReply::Refused(ErrorCode::KernelUnreachable.error(why));
            self.restarts.settle(&reply, &mut self.step);
        }
    }

    /// A successor may have cut the cell before this one already, and its error must not stop a cell that was sent afterwards.
    pub(super) fn may_follow_a_cut(&self, msg_id: &str) -> bool {
        // The permit is not renewed while the process loads, which can take minutes.
        let is_loading = matches!(self.turn.phase(), Some(Phase::Ready { .. })) && !self.child_is_current();
        self.log.state().running().is_some()
            && !self.lease.is_valid(&self.members, self.step.now)
            && !is_loading
            && !self.consoles.has_taken(msg_id, facts!(self))
    }

    /// Asks for the next permit when that is due, and gives the cell up when there will be none.
    pub(in crate::core) fn advance_lease(&mut self) {
        let (Some((id, granted)), Some(phase)) = (self.log.state().permit(), self.turn.phase()) else {
            return;
        };
        match *phase {
            _ if phase.seq() != Some(id.seq) || !self.log.is_executor() => return,
            Phase::Ready { seq } if granted.is_revoked => return self.cut_cell(seq, AbortReason::CutOff, None),
            _ if granted.is_revoked => return self.fence(),
            Phase::Ready { .. } | Phase::Running { .. } | Phase::Storing { .. } => {}
            _ => return,
        }
        let renewal = self
            .lease
            .renew(id, granted, facts!(self), &self.stopping, &mut self.step);
        self.propose(renewal);
        self.lease
            .attend_pause(&self.members, &mut self.turn, &mut self.clients, &mut self.step);
    }

    /// The user does not want to wait for the other hosts any longer.
    pub(super) fn gives_up_pause(&mut self) -> bool {
        let seq = self.turn.phase().and_then(Phase::seq);
        let Some(seq) = seq
            .filter(|_| self.lease.is_paused(&self.members, &self.turn, self.step.now) && self.lease.has_told_pause())
        else {
            return false;
        };
        if let Some(cell) = self.turn.cell_mut() {
            cell.abandon();
        }
        self.fence();
        self.tell_end_ahead(seq);
        true
    }
}
