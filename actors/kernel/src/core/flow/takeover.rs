//! When this replica steps in for the kernel, and how it takes the role over.

use nbos_protocol::internal::{ErrorCode, KernelReply};
use nbos_protocol::{LentCell, RequestMeta};

use crate::core::role::{Acting, Take, Wanted};
use crate::core::saves::request_of;
use crate::core::stopping::StopOrder;
use crate::core::turn::{Cell, Queued};
use crate::core::{Core, Handovers, Micros, Ticket};
use crate::state::{AbortReason, Cause, Command, ExecutorChanged, Restarted};

/// A restart waits so long for the changes of cells that have their replies, so that its point has them. Its gateway waits for a minute.
const COPY_WITHIN_US: Micros = 40_000_000;

impl Core {
    /// This replica is the one to step in for the executor of a running cell.
    pub(in crate::core) fn awaits_executor(&self) -> bool {
        self.log.state().running().is_some()
            && self.acting() == Acting::Vacant
            && !self.sleep.still_sleeps(&self.log, &self.process)
    }

    /// The user interrupts the cell. False when its executor is not being waited for.
    pub(super) fn cancels_failover(&mut self) -> bool {
        let waits = self.awaits_executor();
        if waits {
            self.failover.interrupt();
        }
        waits
    }

    pub(in crate::core) fn acting(&self) -> Acting {
        self.members.acting(self.log.state())
    }

    /// This replica answers for the kernel.
    pub(in crate::core) fn acting_here(&self) -> bool {
        self.members.acts_here(&self.log)
    }

    /// The executor is alive elsewhere, or this replica cannot become it: gateways send again what waits here, or give it up.
    pub(in crate::core) fn drop_what_belongs_elsewhere(&mut self) {
        if self.turn.cell().is_none() && (matches!(self.acting(), Acting::There(_)) || self.cannot_take_over()) {
            self.turn.take_queue();
            self.clients.drop_kept();
        }
    }

    /// Steps in for a lost executor when a client waits for the kernel, or when it has left a cell behind.
    pub(in crate::core) fn take_over_if_needed(&mut self) {
        if self.log.is_proposing() {
            return;
        }
        let wanted = self.turn.has_queue() || self.clients.has_kept() || self.restarts.are_waiting();
        let may_resume = self.acting() == Acting::Vacant && self.saves.may_resume(&self.log, &mut self.step);
        match self.acting() {
            Acting::Vacant if wanted || self.awaits_executor() || may_resume => self.propose_succession(),
            // The log says that this replica runs a cell, and it does not: a process that is gone started it, or its client was told
            // that it would not run.
            Acting::Here if self.log.is_executor() && !self.turn.has_logged_cell(&self.log) => {
                self.cut_logged_cell(self.log.state().epoch(), AbortReason::CutOff)
            }
            Acting::Vacant | Acting::Here | Acting::There(_) => {}
        }
    }

    /// This replica is asked to become the executor.
    pub(super) fn hand_over(&mut self, ticket: Ticket, wanted: Wanted) {
        if let Some(reply) = self
            .members
            .refuse_leaving()
            .or_else(|| self.stopping.refusal(&self.members))
        {
            self.return_claimed();
            return self.step.answer(ticket, reply);
        }
        self.process.forgive();
        self.handovers.ask(ticket, wanted, self.step.now);
        self.start_child();
    }

    /// The executor says that a cell's GPUs wait here; or that it touches what is pinned here, which lives in the Python process: a
    /// new one does not have it.
    pub(super) fn take_cell_over(&mut self, ticket: Ticket, msg_id: String, lent: Option<Box<LentCell>>) {
        let refused = |code: ErrorCode, message: &str| KernelReply::Refused(code.error(message));
        let reply = match lent {
            Some(lent) if self.gpus.claim(&msg_id, &mut self.step) => {
                // A cell asks anew only once, or it might go from host to host for ever.
                if self.would_load_under_lease() && self.may_ask_again() && self.log.state().routed() != Some(&msg_id) {
                    self.gpus.release_claimed(&mut self.step);
                    return self.hand_over(ticket, Wanted::PinnedCell { msg_id });
                }
                let lent = Some(lent);
                return self.hand_over(ticket, Wanted::LentCell { msg_id, lent });
            }
            Some(_) => refused(ErrorCode::GpusNotHeld, "the GPUs are no longer held for the cell"),
            None if self.process.pid().is_some() => return self.hand_over(ticket, Wanted::PinnedCell { msg_id }),
            None => refused(
                ErrorCode::PinnedHomeEnded,
                "the Python process that held the pinned variables has ended",
            ),
        };
        self.step.answer(ticket, reply);
    }

    /// Becomes the executor when the way is clear, and answers the replicas that asked for it.
    pub(in crate::core) fn advance_handovers(&mut self) {
        if !self.handovers.are_waiting() {
            return;
        }
        if self.log.is_executor() && self.child_is_current() {
            self.handovers.settle_all(&KernelReply::Done, &mut self.step);
        } else if let Some(reply) = self.process.refusal() {
            self.handovers.settle_all(&reply, &mut self.step);
        } else {
            let overtaken = self.turn.cell().is_none() && !self.log.is_proposing();
            self.handovers
                .settle_late(overtaken, Handovers::obstacle(&self.log, &self.process), &mut self.step);
        }
        if !self.handovers.have_cell() {
            self.gpus.release_claimed(&mut self.step);
        }
        if self.log.is_executor() {
            return self.handovers.forget_pass();
        }
        if !self.handovers.are_waiting() {
            return;
        }
        self.step.watch();
        let (holds, newest) = (self.process.version(), self.log.state().version());
        let for_cell = self.handovers.are_for_cell();
        if !self.handovers.is_near(holds, newest, self.step.now) && !for_cell {
            return self.handovers.forget_pass();
        }
        // Asked while a cell runs, too: the old executor then starts no other one.
        let passed = self
            .handovers
            .predecessor_has_passed(&self.log, &self.members, &mut self.step);
        let idle = !self.log.is_proposing() && self.log.state().running().is_none();
        if passed && idle && self.turn.cell().is_none() && (for_cell || self.child_is_current()) {
            self.take_role();
        }
    }

    fn propose_succession(&mut self) {
        let (epoch, executor, cell) = (self.log.state().epoch().next(), self.members.me(), None);
        if self.log.state().running().is_none() {
            return self.propose(Command::ExecutorChanged(ExecutorChanged { epoch, executor, cell }));
        }
        if let Some(reason) =
            self.failover
                .reason_to_cut(&mut self.log, &self.members, &self.turn, &self.restarts, &mut self.step)
        {
            self.cut_logged_cell(epoch, reason);
        }
    }

    /// Cuts the cell that runs by the log, and is not the one at hand.
    fn cut_logged_cell(&mut self, epoch: nbos_protocol::Epoch, reason: AbortReason) {
        if let Some(running) = self.log.state().running().cloned() {
            self.propose_cut(running.seq, epoch, running.header, reason, None, None);
        }
    }

    fn take_role(&mut self) {
        match self.handovers.take() {
            Take::Cell { msg_id, lent } => self.start_claimed(msg_id, *lent),
            Take::Role { cell } => self.propose(Command::ExecutorChanged(ExecutorChanged {
                epoch: self.log.state().epoch().next(),
                executor: self.members.me(),
                cell,
            })),
        }
    }

    /// Restarts the session if a client asks for that, and answers when its new process is there.
    pub(in crate::core) fn advance_restarts(&mut self) {
        if !self.restarts.are_waiting() {
            return;
        }
        if self.restarts.are_due() {
            // A restart that stayed here would empty the session whenever it comes back.
            if let Acting::There(executor) = self.acting()
                && !self.log.is_restarting()
            {
                return self
                    .restarts
                    .settle(&KernelReply::Redirect { executor }, &mut self.step);
            }
            // Without a majority it might reach the log long after its user was told that it has failed.
            // A standby takes over first, so that the restart cannot pass a cell that runs elsewhere.
            let may_restart = self.log.is_executor() || self.log.state().executor().is_none();
            let is_early = |since| !self.step.reached(since + COPY_WITHIN_US);
            let awaits_copy = self.passes.have_postponed() && self.restarts.due_since().is_some_and(is_early);
            if may_restart && !awaits_copy && !self.log.is_proposing() && self.members.quorum_is_up() {
                self.propose(Command::Restarted(Restarted {
                    epoch: self.log.state().epoch().next(),
                    executor: self.members.me(),
                    point: self.retention.new_point(Cause::Restart, &self.log, self.step.now),
                }));
            }
        } else if self.child_is_current() {
            self.restarts.settle(&KernelReply::Done, &mut self.step);
        } else if let Some(reply) = self.process.refusal() {
            self.restarts.settle(&reply, &mut self.step);
        }
    }

    /// Puts a suspended cell at the front of the executor's queue.
    pub(in crate::core) fn advance_resume(&mut self) {
        let Some(point) = self.saves.due_resume(&mut self.log, &self.turn, &mut self.step) else {
            return;
        };
        let (is_it, now) = (|cell: &Cell| cell.msg_id() == point.msg_id, self.step.now);
        // The kernel stays busy, so clients need not hear of a new process.
        self.clients.forget_recovery();
        if let Some(cell) = self.turn.take_if(|cell| is_it(cell) && cell.phase().seq().is_some()) {
            if cell.ran_in(self.process.number()) {
                self.process.kill(&mut self.step);
            }
            self.gpus.give_back(&mut self.step);
            self.turn.requeue(cell, now);
        } else if !self.turn.cell().is_some_and(is_it) {
            let queued = self.turn.take_queued(&point.msg_id).unwrap_or_else(|| Queued {
                message: request_of(&point),
                meta: RequestMeta::default(),
                msg_id: point.msg_id,
                origins: Vec::new(),
                since: now,
            });
            self.turn.put_first(queued);
        }
    }

    pub(in crate::core) fn advance_stop(&mut self) {
        if self.stopping.is_witness() && self.process.is_live() && !self.acting_here() {
            self.unload();
        }
        match self.stopping.advance(facts!(self), &self.saves, &mut self.step) {
            Some(StopOrder::Requeue) => self.requeue_cell(),
            Some(StopOrder::Cut(seq)) => self.cut_cell(seq, AbortReason::Stopped, None),
            Some(StopOrder::Tell(text)) => self.tell(&text),
            Some(StopOrder::Save) => self.saves.ask_to_stand(&self.turn, &mut self.step),
            Some(StopOrder::EndCell) => self.end_cell(AbortReason::Stopped, "its host is stopped on purpose"),
            Some(StopOrder::Pass) => self.pass_early(),
            None => {}
        }
    }
}
