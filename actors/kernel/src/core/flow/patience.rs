//! What happens to requests when the log takes nothing, because most of the kernel's hosts are gone: their clients are told in time, and
//! what they were told has failed does not happen later.
//!
//! A cell that has not started is given up after [`PATIENCE_US`]. Its `CellStarted` may still reach the log when the hosts come back;
//! this replica then ends that cell without running it. A replica that is yet to become the executor cannot speak to clients: it
//! takes no requests, and their gateway tells them.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, ReplicaReply};

use crate::core::gpus::Needs;
use crate::core::role::Acting;
use crate::core::turn::{Cell, Phase};
use crate::core::{Core, Micros, micros};
use crate::state::SavePoint;

/// Shorter than the minute for which gateways wait, so that a cell is given up here before its gateway says so.
pub(in crate::core) const PATIENCE_US: Micros = 55_000_000;

/// A take-over takes a second or two; a take-over that is not in the log by then finds no majority.
const TAKE_OVER_US: Micros = 5_000_000;

/// A cell that was sent here after the loss of an executor may have run there, with a result that only lost hosts know of.
const UNREACHABLE: &str = "NB0511: most of this kernel's hosts do not answer; unless the cell had begun on one of them, it has not run and will not";

impl Core {
    /// This replica would have to become the executor first, and cannot.
    pub(in crate::core) fn cannot_take_over(&self) -> bool {
        self.log.silent_us(self.step.now) > TAKE_OVER_US && matches!(self.acting(), Acting::Vacant)
    }

    /// Ends what has waited too long for the log.
    pub(in crate::core) fn check_patience(&mut self) {
        self.give_up_restarts();
        if self.log.silent_us(self.step.now) < PATIENCE_US {
            return;
        }
        match self.turn.phase() {
            Some(Phase::Starting) => self.give_up_start(),
            Some(Phase::Committing { seq }) => {
                let seq = *seq;
                self.tell_end_ahead(seq);
            }
            _ => {}
        }
        // The cells behind one that has begun are the rest of its user's work, and wait as long as a successor would.
        let is_patient = self.turn.has_begun() && self.log.silent_us(self.step.now) < micros(self.timing.patience());
        if self.acting_here() && !is_patient {
            self.give_up_queue();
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
            self.refuse(&cell, "KernelUnreachable", UNREACHABLE);
        }
    }

    fn give_up_queue(&mut self) {
        let now = self.step.now;
        while let Some(queued) = self.turn.take_next_before(now.saturating_sub(PATIENCE_US)) {
            let cell = Cell::new(queued, Needs::asked(0), now);
            self.refuse(&cell, "KernelUnreachable", UNREACHABLE);
        }
    }

    /// The running cell has ended, and the log has yet to take its end. A cell that was cut has no other end than that, so its client is told
    /// now. Of any other cell it is open whether its change will be kept.
    pub(in crate::core) fn tell_end_ahead(&mut self, seq: CellSeq) {
        // A successor lets a cell with `resume=True` go on, whatever this replica has proposed.
        let point = self.newest_record(|point: &SavePoint| &point.msg_id);
        let may_go_on = point.is_some_and(|point| point.resumes_unasked);
        let Some(mut cell) = self.turn.take() else {
            return;
        };
        match self.log.proposed_cut(seq).filter(|_| !may_go_on).cloned() {
            Some(aborted) if cell.tell_end() => {
                self.announce_cut(&cell, &aborted);
                cell.forget_origins();
            }
            None if cell.tell_waiting() => {
                let text =
                    "[NB0511] the cell has run; its result waits until most of this kernel's hosts answer again\n";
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
        let is_old = |since: Micros| self.step.now >= since + PATIENCE_US;
        if !self.log.is_restarting() && self.restarts.due_since().is_some_and(is_old) {
            let why = "most of this kernel's hosts do not answer; it was not restarted";
            let reply = ReplicaReply::Refused(ErrorCode::KernelUnreachable.refusal(why));
            self.restarts.settle(&reply, &mut self.step);
        }
    }
}
