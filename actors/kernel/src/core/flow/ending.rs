//! How a cell ends on its executor: its change is stored and committed, or it is cut, refused or void; then its clients hear.

use nbos_protocol::internal::{ErrorCode, is_failure, stops_on_error};
use nbos_protocol::{CellSeq, Channel, ExecutionState, JupyterMessage, Refusal};
use nbos_python::Group;

use crate::core::process::complete_pinned;
use crate::core::turn::{Cell, Finished, Phase, Queued};
use crate::core::{Action, Arrival, Clients, Core};
use crate::state::{AbortReason, CellAborted, CellFinished, Command, Delta, NumberedOutput};

/// How a cell is cut.
pub(in crate::core) struct Cut {
    pub(in crate::core) reason: AbortReason,
    /// More about it, for people.
    pub(in crate::core) cause: Option<String>,
    /// Of its last output, 0 when that is not known.
    pub(in crate::core) last_number: u64,
}

impl Cut {
    /// The cell is not the one at hand.
    pub(in crate::core) fn from_outside(reason: AbortReason) -> Self {
        Self {
            reason,
            cause: None,
            last_number: 0,
        }
    }
}

impl Core {
    /// The session was restarted under a cell: its clients learn that it has no effect.
    pub(in crate::core) fn void_cell(&mut self, cell: &Cell) {
        self.gpus.give_back(&mut self.step);
        let header = cell.header().clone();
        let reply = self.clients.aborted_reply(header.clone(), self.step.now);
        self.answer_cell(cell, &reply, None);
        self.clients
            .publish_status(ExecutionState::Idle, header, &mut self.step);
    }

    /// The process that ran the cell is gone.
    pub(in crate::core) fn cell_lost_child(&mut self) {
        let Some(cell) = self.turn.cell() else {
            return;
        };
        let seq = match *cell.phase() {
            Phase::Running { seq } | Phase::Storing { seq } => seq,
            Phase::Ready { seq } if self.process.failure().is_some() || self.gpus.lost().is_some() => seq,
            Phase::Asking { .. }
            | Phase::Moving { .. }
            | Phase::AwaitingGpus
            | Phase::Starting
            | Phase::Ready { .. }
            | Phase::Committing { .. } => return,
        };
        let reason = if self.gpus.lost().is_some() {
            AbortReason::GpusLost
        } else if let Some(reason) = cell.ended_for() {
            reason
        } else if cell.not_stored().is_some() {
            AbortReason::NotStored
        } else {
            AbortReason::KernelDied
        };
        let not_stored = || cell.not_stored().map(Refusal::to_string);
        let died = || {
            (reason == AbortReason::KernelDied)
                .then(|| self.process.last_words())
                .flatten()
        };
        let cause = self.gpus.lost().map(str::to_owned).or_else(not_stored).or_else(died);
        self.cut_cell(seq, reason, cause);
    }

    /// The log has refused the change of the cell at hand, because its process held an older version.
    pub(in crate::core) fn cell_outdated(&mut self, seq: CellSeq) {
        if self.turn.phase() == Some(&Phase::Committing { seq }) {
            self.end_child(&format!(
                "{}: it ran a cell on an older state",
                ErrorCode::DeltaOutdated
            ));
            self.cut_cell(seq, AbortReason::Outdated, None);
        }
    }

    /// Ends the cell at hand with an error, and leaves the session as it was before the cell.
    pub(in crate::core) fn cut_cell(&mut self, seq: CellSeq, reason: AbortReason, cause: Option<String>) {
        let Some(cell) = self.turn.cell() else {
            return;
        };
        if let Some(arrival) = cell.arrival() {
            // Found after the cell's own change, which is lost: no session has that.
            self.passes.drop_after(arrival);
        }
        let header = cell.header().clone();
        let end = Cut {
            reason,
            cause,
            last_number: cell.last_output(),
        };
        self.end_progress();
        let epoch = self.log.state().epoch();
        let command = self.abort_command(seq, epoch, header, &end);
        if let Some(cell) = self.turn.cell_mut() {
            cell.enter(Phase::Committing { seq }, self.step.now);
        }
        self.gpus.give_back(&mut self.step);
        self.propose(command);
    }

    pub(in crate::core) fn abort_command(
        &mut self,
        seq: CellSeq,
        epoch: nbos_protocol::Epoch,
        header: bytes::Bytes,
        end: &Cut,
    ) -> Command {
        let Cut {
            reason,
            ref cause,
            last_number,
        } = *end;
        let mut evalue = format!("{}: {}", reason.code(), reason.explanation());
        if let Some(cause) = cause {
            evalue = format!("{evalue} ({cause})");
        }
        let may_resume = !matches!(reason, AbortReason::NotStored | AbortReason::Outdated) && !self.vigil_was_ended();
        if let Some(command) = self.suspension(seq, &evalue).filter(|_| may_resume) {
            return command;
        }
        let evalue = format!("{evalue}; {}", self.aftermath());
        let now = self.step.now;
        let [error, mut reply] = self.clients.failure(&header, reason.ename(), &evalue, now);
        self.name_save_point(&mut reply);
        let idle = self.clients.status(ExecutionState::Idle, header, now);
        // A successor does not know how far the lost executor's numbers went: these are beyond any.
        let first = if last_number > 0 { last_number + 1 } else { u64::MAX - 1 };
        Command::CellAborted(CellAborted {
            seq,
            epoch,
            executor: self.members.me(),
            reason,
            reply,
            outputs: [(first, error), (first + 1, idle)]
                .map(|(number, message)| NumberedOutput { number, message })
                .into(),
        })
    }

    /// The cell has run: its change has to be on a quorum before the log may refer to it.
    pub(in crate::core) fn finish(&mut self, seq: CellSeq) {
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        let chunks: Vec<_> = cell.changed().iter().flat_map(Group::chunks).copied().collect();
        if chunks.is_empty() {
            return self.propose_finish(seq);
        }
        let bytes = cell.changed().iter().map(Group::stored_bytes).sum();
        if let Some(change) = cell.arrival() {
            cell.enter(Phase::Storing { seq }, self.step.now);
            self.step.push(Action::Store { change, chunks, bytes });
        }
    }

    /// Bytes in chunks that the session has once this change is committed.
    pub(crate) fn stored_after(&self, change: Arrival) -> u64 {
        let of_cell = self
            .turn
            .cell()
            .filter(|cell| cell.arrival() == Some(change))
            .and_then(Cell::delta);
        let manifest = self.log.state().manifest();
        match of_cell.or_else(|| self.passes.find(change)) {
            Some(delta) => manifest.stored_bytes_after(&delta.groups, &delta.deleted),
            None => manifest.stored_bytes_after(&[], &[]),
        }
    }

    pub(in crate::core) fn propose_finish(&mut self, seq: CellSeq) {
        self.end_progress();
        let now = self.step.now;
        let Some(finished) = self.turn.cell_mut().and_then(|cell| cell.finish(seq, now)) else {
            return;
        };
        let Finished { reply, outputs, delta } = finished;
        let before = self.log.state().pinned();
        let host = self.members.host().as_str();
        let delta = Delta {
            groups: delta.groups,
            deleted: [delta.deleted, self.spent_records()].concat(),
            pinned: complete_pinned(delta.pinned, before, host, delta.execution_count),
            execution_count: delta.execution_count,
            is_released: false,
        };
        self.propose(Command::CellFinished(Box::new(CellFinished {
            seq,
            epoch: self.log.state().epoch(),
            base: Some(self.passes.cell_base()),
            reply,
            outputs,
            delta,
            history: None,
        })));
    }

    pub(in crate::core) fn cell_finished(&mut self, finished: &CellFinished, seq: CellSeq) {
        let Some(cell) = self.take_cell(seq) else {
            return;
        };
        let cell = match self.is_history_cell(&cell) {
            true => self.history_cell_finished(cell, finished),
            false => Some(cell),
        };
        let Some(cell) = cell else {
            return;
        };
        self.passes.cell_committed(self.log.state().version());
        self.send_postponed(&cell);
        if cell.ran_in(self.process.number()) {
            self.process.has_newest(&self.log);
        }
        self.answer_cell(&cell, &finished.reply, finished.outputs.last());
        if stops_queue(cell.message(), &finished.reply) {
            self.abort_queue();
        }
    }

    pub(in crate::core) fn cell_aborted(&mut self, aborted: &CellAborted, seq: CellSeq) {
        let Some(cell) = self.take_cell(seq) else {
            return self.ended_left_cell(seq);
        };
        if cell.ran_in(self.process.number()) {
            // It holds what the cell did before it was cut.
            self.kill_child();
        }
        if cell.has_told_end() {
            // Only clients that asked since then do not know it.
            self.answer_cell(&cell, &aborted.reply, None);
        } else {
            self.announce_cut(&cell, aborted);
        }
    }

    /// Tells the clients of a cell why it was cut.
    pub(in crate::core) fn announce_cut(&mut self, cell: &Cell, aborted: &CellAborted) {
        let (idle, outputs) = match aborted.outputs.split_last() {
            Some((idle, outputs)) => (Some(idle), outputs),
            None => (None, &[][..]),
        };
        for output in outputs {
            Clients::publish_output(cell.msg_id(), output, &mut self.step);
        }
        self.answer_cell(cell, &aborted.reply, idle);
        if stops_queue(cell.message(), &aborted.reply) {
            self.abort_queue();
        }
    }

    /// The cell at this position has its outcome. If it was still running here, what the child holds is not that outcome.
    pub(in crate::core) fn take_cell(&mut self, seq: CellSeq) -> Option<Cell> {
        let cell = self.turn.take_at(seq)?;
        if matches!(cell.phase(), Phase::Running { .. } | Phase::Storing { .. }) {
            self.kill_child();
        }
        // Another replica may have ended it, while it ran here.
        self.gpus.give_back(&mut self.step);
        Some(cell)
    }

    pub(in crate::core) fn answer_cell(&mut self, cell: &Cell, reply: &JupyterMessage, idle: Option<&NumberedOutput>) {
        for origin in cell.origins() {
            Clients::reply(origin, Channel::Shell, reply.clone(), &mut self.step);
        }
        if let Some(idle) = idle {
            Clients::publish_output(cell.msg_id(), idle, &mut self.step);
        }
    }

    /// A cell failed: the cells that were sent with it are answered `aborted`, as a local kernel does.
    pub(in crate::core) fn abort_queue(&mut self) {
        for queued in self.turn.take_queue() {
            self.abort(queued);
        }
    }

    /// Aborts the next cells if they were sent with one that has failed before they came here.
    pub(in crate::core) fn abort_stopped(&mut self) {
        while let Some(queued) = self.turn.next_if(|next| self.failures.stop(next, self.log.state())) {
            self.abort(queued);
        }
    }

    fn abort(&mut self, queued: Queued) {
        self.failures.note_unstarted(&queued.msg_id);
        let (clients, step) = (&mut self.clients, &mut self.step);
        let header = queued.message.header;
        clients.publish_status(ExecutionState::Busy, header.clone(), step);
        let reply = clients.aborted_reply(header.clone(), step.now);
        for origin in &queued.origins {
            Clients::reply(origin, Channel::Shell, reply.clone(), step);
        }
        clients.publish_status(ExecutionState::Idle, header, step);
    }

    /// Ends the cell at hand, which never started, with an error.
    pub(in crate::core) fn refuse_cell(&mut self, ename: &str, evalue: &str) {
        if let Some(cell) = self.turn.take() {
            self.gpus.give_back(&mut self.step);
            self.refuse(&cell, ename, evalue);
        }
    }

    /// Ends a cell that never started, with an error.
    pub(in crate::core) fn refuse(&mut self, cell: &Cell, ename: &str, evalue: &str) {
        let header = cell.header().clone();
        let now = self.step.now;
        self.failures.note_unstarted(cell.msg_id());
        self.clients.tell_busy_at_end(cell.msg_id(), &header, &mut self.step);
        let [error, reply] = self.clients.failure(&header, ename, evalue, now);
        Clients::publish(None, error, &mut self.step);
        self.answer_cell(cell, &reply, None);
        self.clients
            .publish_status(ExecutionState::Idle, header, &mut self.step);
        if stops_queue(cell.message(), &reply) {
            self.abort_queue();
        }
    }
}

/// A failed cell stops the cells behind it, unless its request said otherwise (`stop_on_error`, true by default).
fn stops_queue(request: &JupyterMessage, reply: &JupyterMessage) -> bool {
    is_failure(reply) && stops_on_error(request)
}
