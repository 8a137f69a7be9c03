//! GPUs of this host that are kept for a cell of another replica, for as long as it takes to hand the cell over.

use nbos_gpu::LeaseId;
use nbos_protocol::internal::{CodedError, GpuRequest, GpuRequestId, KernelReply};

use super::{Gpus, NOT_READY};
use crate::core::{Action, Micros, Step, Ticket};

/// Less than a conditional lease lives at the ledger: what is held here can still be confirmed.
const HELD_US: Micros = 1_500_000;

pub(super) struct Reservation {
    id: GpuRequestId,
    msg_id: String,
    stage: Stage,
}

enum Stage {
    /// In this host's queue; the executor waits for the answer.
    Waiting(Ticket),
    /// Lent on condition.
    Held { lease: LeaseId, until: Micros },
}

impl Reservation {
    pub(super) fn holds(&self, lease: LeaseId) -> bool {
        matches!(self.stage, Stage::Held { lease: held, .. } if held == lease)
    }
}

impl Gpus {
    /// Why the executor no longer needs GPUs for this search, if it does not.
    pub(in crate::core) fn is_cancelled(&self, id: GpuRequestId) -> bool {
        id <= self.cancelled
    }

    /// Asks this host's ledger for GPUs on behalf of the executor, whose own host has none. A new reservation takes the place of the last.
    pub(in crate::core) fn reserve(&mut self, ticket: Ticket, request: GpuRequest, step: &mut Step) {
        self.cancel(step);
        self.asked_at = step.now;
        self.reservation = Some(Reservation {
            id: request.id,
            msg_id: request.msg_id.clone(),
            stage: Stage::Waiting(ticket),
        });
        step.push(Action::Lease {
            msg_id: request.msg_id,
            wish: request.wish,
            within: request.within_us,
            on_condition: true,
        });
    }

    /// The ledger has answered a request that is not for the cell at hand.
    pub(super) fn reserved(&mut self, msg_id: &str, result: Result<LeaseId, CodedError>, step: &mut Step) {
        let waiting = self
            .reservation
            .as_mut()
            .and_then(|reservation| match reservation.stage {
                Stage::Waiting(ticket) if reservation.msg_id == msg_id => Some((ticket, &mut reservation.stage)),
                Stage::Waiting(_) | Stage::Held { .. } => None,
            });
        match (waiting, result) {
            (Some((ticket, stage)), Ok(lease)) => {
                let until = step.now + HELD_US;
                *stage = Stage::Held { lease, until };
                step.answer(ticket, KernelReply::Done);
            }
            (Some((ticket, _)), Err(refusal)) => {
                self.reservation = None;
                step.answer(ticket, KernelReply::Refused(refusal));
            }
            // The request was withdrawn while its answer was on the way.
            (None, Ok(lease)) => step.push(Action::ReleaseLease(lease)),
            (None, Err(_)) => {}
        }
    }

    /// The executor needs no GPUs for this search any more, nor for an earlier one.
    pub(in crate::core) fn cancel_upto(&mut self, id: GpuRequestId, step: &mut Step) {
        self.cancelled = self.cancelled.max(id);
        let is_over = |reservation: &Reservation| reservation.id <= id;
        if self.reservation.as_ref().is_some_and(is_over) {
            self.cancel(step);
        }
    }

    /// The cell has started on another host.
    pub(in crate::core) fn cancel_for(&mut self, msg_id: &str, step: &mut Step) {
        let is_for = |reservation: &Reservation| reservation.msg_id == msg_id;
        if self.reservation.as_ref().is_some_and(is_for) {
            self.cancel(step);
        }
    }

    /// Gives up the reservation, if there is one.
    pub(in crate::core) fn cancel(&mut self, step: &mut Step) {
        match self.reservation.take().map(|reservation| reservation.stage) {
            Some(Stage::Waiting(ticket)) => {
                step.push(Action::LeaveQueue);
                step.answer(
                    ticket,
                    KernelReply::Refused(NOT_READY.error("the cell no longer waits here")),
                );
            }
            Some(Stage::Held { lease, .. }) => step.push(Action::ReleaseLease(lease)),
            None => {}
        }
    }

    /// Gives up a reservation whose cell was not handed over in time.
    pub(in crate::core) fn expire_reservation(&mut self, step: &mut Step) {
        let is_old =
            |reservation: &Reservation| matches!(reservation.stage, Stage::Held { until, .. } if step.reached(until));
        if self.reservation.as_ref().is_some_and(is_old) {
            self.cancel(step);
        }
    }

    pub(in crate::core) fn has_reservation(&self) -> bool {
        self.reservation.is_some()
    }

    /// The executor hands the cell over. False when its GPUs are no longer held here.
    pub(in crate::core) fn claim(&mut self, msg_id: &str, step: &mut Step) -> bool {
        let Some(Reservation {
            stage: Stage::Held { lease, .. },
            ..
        }) = self
            .reservation
            .take_if(|reservation| reservation.msg_id == msg_id && matches!(reservation.stage, Stage::Held { .. }))
        else {
            return false;
        };
        step.push(Action::ConfirmLease(lease));
        self.claimed = Some(lease);
        true
    }

    /// A cell was handed over with GPUs of this host, and has yet to start.
    pub(in crate::core) fn has_claimed(&self) -> bool {
        self.claimed.is_some()
    }

    /// The cell that was handed over starts: its GPUs are those of the cell at hand now.
    pub(in crate::core) fn start_claimed(&mut self) {
        self.own = self.claimed.take().map(super::Own::Lent);
    }

    /// The cell that was handed over does not start here.
    pub(in crate::core) fn release_claimed(&mut self, step: &mut Step) {
        step.extend(self.claimed.take().map(Action::ReleaseLease));
    }
}
