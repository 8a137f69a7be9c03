//! When this replica steps in for the kernel, and how it takes the role over.

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{LentCell, ReplicaReply};

use super::ending::Cut;
use crate::core::process::pass_takes_us;
use crate::core::role::{Acting, Obstacle, Predecessor, Take, Wanted};
use crate::core::turn::Cell;
use crate::core::{Action, Core, Liveness, Micros, Ticket};
use crate::state::{AbortReason, Command, Executor, ExecutorChanged, Restarted};

/// A new executor has this long to start a suspended cell. Two replicas that cannot hear each other would else take the role from each other
/// for ever.
const RESUME_AFTER_US: Micros = 3_000_000;

/// A restart waits so long for the changes of cells that have their replies, so that its point has them. Its gateway waits for a minute.
const COPY_WITHIN_US: Micros = 40_000_000;

impl Core {
    pub(in crate::core) fn acting(&self) -> Acting {
        self.members.acting(self.log.state())
    }

    /// This replica answers for the kernel.
    pub(in crate::core) fn acting_here(&self) -> bool {
        self.acting() == Acting::Here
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
        let may_resume = || self.step.now >= self.executor_since + RESUME_AFTER_US && self.resumes_unasked();
        match self.acting() {
            Acting::Vacant if wanted || self.awaits_executor() || may_resume() => self.propose_succession(),
            // The log says that this replica runs a cell, and it does not: a process that is gone started it, or its client was told
            // that it would not run.
            Acting::Here if self.is_executor() && !self.has_running_cell() => self.end_orphan(),
            Acting::Vacant | Acting::Here | Acting::There(_) => {}
        }
    }

    /// The cell that runs by the log is the one at hand.
    fn has_running_cell(&self) -> bool {
        let running = self.log.state().running().map(|running| running.msg_id.as_str());
        running.is_some() && running == self.turn.cell().map(Cell::msg_id)
    }

    /// An old executor that cannot reach the log's leader would keep its stopped cell and the cell's GPUs, so every replica tells it of the
    /// new epoch.
    pub(in crate::core) fn tell_superseded(&mut self, before: Option<Executor>) {
        let now = self.log.state().executor().map(|executor| executor.replica);
        let old = before
            .map(|executor| executor.replica)
            .filter(|old| *old != self.members.me().replica && Some(*old) != now);
        if let Some(host) = old.and_then(|old| self.members.host_of(old)) {
            let host = host.clone();
            let epoch = self.log.state().epoch();
            self.step.push(Action::TellSuperseded { host, epoch });
        }
    }

    /// This replica is asked to become the executor.
    pub(in crate::core) fn hand_over(&mut self, ticket: Ticket, wanted: Wanted) {
        if let Some(reply) = self.members.refuse_leaving().or_else(|| self.refuse_stopping()) {
            self.return_claimed();
            return self.step.answer(ticket, reply);
        }
        self.process.forgive();
        self.handovers.ask(ticket, wanted, self.step.now);
        self.start_child();
    }

    /// The executor says that a cell's GPUs wait here; or that it touches what is pinned here, which lives in the Python process: a
    /// new one does not have it.
    pub(in crate::core) fn take_cell_over(&mut self, ticket: Ticket, msg_id: String, lent: Option<Box<LentCell>>) {
        let refused = |code: ErrorCode, message: &str| ReplicaReply::Refused(code.refusal(message));
        let reply = match lent {
            Some(lent) if self.gpus.claim(&msg_id, &mut self.step) => {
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
        if self.is_executor() && self.child_is_current() {
            self.handovers.settle_all(&ReplicaReply::Done, &mut self.step);
        } else if let Some(reply) = self.refuse_without_child() {
            self.handovers.settle_all(&reply, &mut self.step);
        } else {
            let overtaken = self.turn.cell().is_none() && !self.log.is_proposing();
            self.handovers.settle_late(overtaken, self.obstacle(), &mut self.step);
        }
        if !self.handovers.have_cell() {
            self.gpus.release_claimed(&mut self.step);
        }
        if self.is_executor() {
            return self.handovers.forget_pass();
        }
        if !self.handovers.are_waiting() {
            return;
        }
        let (holds, newest) = (self.process.version(), self.log.state().version());
        let for_cell = self.handovers.are_for_cell();
        if !self.handovers.is_near(holds, newest, self.step.now) && !for_cell {
            return self.handovers.forget_pass();
        }
        // Asked while a cell runs, too: the old executor then starts no other one.
        let passed = self.predecessor_has_passed();
        let idle = !self.log.is_proposing() && self.log.state().running().is_none();
        if passed && idle && self.turn.cell().is_none() && (for_cell || self.child_is_current()) {
            self.take_role();
        }
    }

    fn obstacle(&self) -> Obstacle {
        if self.log.is_proposing() {
            Obstacle::Log
        } else if self.is_executor() {
            Obstacle::LoadingAsExecutor
        } else if !self.child_is_current() {
            Obstacle::Loading
        } else if self.log.state().running().is_some() {
            Obstacle::Cell
        } else {
            Obstacle::Pass
        }
    }

    /// The old executor has committed what a full pass found, or is lost.
    fn predecessor_has_passed(&mut self) -> bool {
        let state = self.log.state();
        let Some(executor) = state.executor().filter(|it| it.replica != self.members.me().replica) else {
            return true;
        };
        let incarnation = executor.incarnation;
        let host = match self.members.host_of(executor.replica) {
            Some(host) if self.members.liveness(host) == (Liveness::Up { incarnation }) => host.clone(),
            // A new replica may not have heard of all members yet.
            None if self.members.is_joining() => return false,
            // No process runs there that could hold more than the log.
            Some(_) | None => return true,
        };
        let before = Predecessor {
            host,
            epoch: state.epoch(),

            version: state.version(),
            patience: pass_takes_us(&self.log),
        };
        self.handovers.has_passed(before, &mut self.step)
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
                    .settle(&ReplicaReply::Redirect { executor }, &mut self.step);
            }
            // Without a majority it might reach the log long after its user was told that it has failed.
            // A standby takes over first, so that the restart cannot pass a cell that runs elsewhere.
            let may_restart = self.is_executor() || self.log.state().executor().is_none();
            let is_early = |since| self.step.now < since + COPY_WITHIN_US;
            let awaits_copy = self.passes.have_postponed() && self.restarts.due_since().is_some_and(is_early);
            if may_restart && !awaits_copy && !self.log.is_proposing() && self.members.quorum_is_up() {
                self.propose(Command::Restarted(Restarted {
                    epoch: self.log.state().epoch().next(),
                    executor: self.members.me(),
                    point: self.point_before_restart(),
                }));
            }
        } else if self.child_is_current() {
            self.restarts.settle(&ReplicaReply::Done, &mut self.step);
        } else if let Some(reply) = self.refuse_without_child() {
            self.restarts.settle(&reply, &mut self.step);
        }
    }

    /// Why this replica cannot serve, if it has no Python process and will not get one.
    fn refuse_without_child(&self) -> Option<ReplicaReply> {
        self.process.failure().map(|why| {
            let why = format!("the Python process cannot be started: {why}");
            ReplicaReply::Refused(ErrorCode::PythonNotStarted.refusal(why))
        })
    }

    fn propose_succession(&mut self) {
        let epoch = self.log.state().epoch().next();
        let command = match self.log.state().running().cloned() {
            Some(running) => match self.reason_to_cut() {
                Some(reason) => self.abort_command(running.seq, epoch, running.header, &Cut::from_outside(reason)),
                None => return,
            },
            None => Command::ExecutorChanged(ExecutorChanged {
                epoch,
                executor: self.members.me(),
                cell: None,
            }),
        };
        self.propose(command);
    }

    fn end_orphan(&mut self) {
        if let Some(running) = self.log.state().running().cloned() {
            let epoch = self.log.state().epoch();
            let command = self.abort_command(
                running.seq,
                epoch,
                running.header,
                &Cut::from_outside(AbortReason::CutOff),
            );
            self.propose(command);
        }
    }
}
