//! How a cell ends on its executor: its change is stored and committed, or it is cut, refused or void; then its clients hear.

use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::{CellSeq, ExecutionState, ReplyMeta};
use nbos_python::Group;

use crate::core::durable::Durable;
use crate::core::gpus::Preference;
use crate::core::process::complete_pinned;
use crate::core::turn::stops_queue;
use crate::core::turn::{Cell, Finished, Phase};
use crate::core::{Action, Clients, Core, aftermath, saves};
use crate::state::{AbortReason, Asker, CellAborted, CellFinished, Command, Delta, NumberedOutput, Record};

impl Core {
    /// Proposes the end of the cell at hand with the records that the next cell reads. The cell keeps the rest of its change.
    pub(super) fn finish_early(&mut self, seq: CellSeq) {
        // A command that is on its way would change the version that this one names.
        if !self.log.is_quiet() {
            return;
        }
        self.clients.end_progress(&mut self.turn, &mut self.step);
        let (spent, now) = (saves::spent_records(facts!(self), &self.gaps), self.step.now);
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        let Some(Finished {
            mut reply,
            outputs,
            mut delta,
        }) = cell.finish(seq, now)
        else {
            return;
        };
        let state = self.log.state();
        let mut behind = self.passes.behind(seq, &delta, state);
        if let Some(asker) = Asker::of(cell.message()) {
            asker.join(&mut behind.authors);
        }
        ReplyMeta::name_safe_cell(&mut reply, behind.safe);
        let is_choice = |group: &mut Group| [Preference::KEY, Durable::KEY].contains(&group.key.as_str());
        let records = delta.groups.extract_if(.., is_choice).chain([behind.group()]).collect();
        delta.deleted.extend(spent);
        cell.postpone(delta);
        let delta = Delta {
            groups: records,
            pinned: state.pinned().to_vec(),
            execution_count: state.execution_count(),
            ..Delta::default()
        };
        self.propose(Command::CellFinished(Box::new(CellFinished {
            seq,
            epoch: state.epoch(),
            base: Some(self.passes.cell_base()),
            reply,
            outputs,
            delta,
            history: None,
        })));
    }

    /// The session was restarted under a cell: its clients learn that it has no effect.
    pub(in crate::core) fn void_cell(&mut self, cell: &Cell) {
        self.hide_wait_notice();
        self.gpus.give_back(&mut self.step);
        let header = cell.header().clone();
        let reply = self.clients.aborted_reply(header.clone(), self.step.now);
        Clients::answer_cell(cell, &reply, None, &mut self.step);
        self.clients
            .publish_status(ExecutionState::Idle, header, &mut self.step);
    }

    /// The process that ran the cell is gone.
    pub(super) fn cell_lost_child(&mut self) {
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
        let not_stored = || cell.not_stored().map(CodedError::to_string);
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
    pub(super) fn cut_cell(&mut self, seq: CellSeq, reason: AbortReason, cause: Option<String>) {
        let Some(cell) = self.turn.cell() else {
            return;
        };
        if let Some(arrival) = cell.arrival() {
            // Found after the cell's own change, which is lost: no session has that.
            self.passes.drop_after(arrival);
        }
        let (header, last_number) = (cell.header().clone(), cell.last_output());
        if last_number == 0 {
            // A process can die before its first message has left it.
            self.tell_busy();
        }
        self.clients.end_progress(&mut self.turn, &mut self.step);
        if let Some(cell) = self.turn.cell_mut() {
            cell.enter(Phase::Committing { seq }, self.step.now);
        }
        self.gpus.give_back(&mut self.step);
        self.propose_cut(seq, self.log.state().epoch(), header, reason, cause, Some(last_number));
    }

    /// `last_number` is the number of the cell's last output, if that is known.
    pub(super) fn propose_cut(
        &mut self,
        seq: CellSeq,
        epoch: nbos_protocol::Epoch,
        header: bytes::Bytes,
        reason: AbortReason,
        cause: Option<String>,
        last_number: Option<u64>,
    ) {
        let mut evalue = format!("{}: {}", reason.code(), reason.explanation());
        if let Some(cause) = cause {
            evalue = format!("{evalue} ({cause})");
        }
        let may_resume = !matches!(reason, AbortReason::NotStored | AbortReason::Outdated)
            && !self.failover.is_cancelled(&self.turn, &self.restarts);
        if let Some(command) = self.saves.suspension(seq, &evalue, facts!(self)).filter(|_| may_resume) {
            return self.propose(command);
        }
        let loss = self.gaps.loss_at_cut(facts!(self));
        let evalue = format!("{evalue}; {}", aftermath::describe(loss, &self.log));
        let now = self.step.now;
        let [error, mut reply] = self.clients.failure(&header, reason.ename(), &evalue, now);
        aftermath::name_save_point(&mut reply, &self.log);
        let idle = self.clients.status(ExecutionState::Idle, header, now);
        // A successor does not know how far the lost executor's numbers went: these are beyond any.
        let first = last_number.map_or(u64::MAX - 1, |last| last + 1);
        self.propose(Command::CellAborted(CellAborted {
            seq,
            epoch,
            executor: self.members.me(),
            reason,
            reply,
            outputs: [(first, error), (first + 1, idle)]
                .map(|(number, message)| NumberedOutput { number, message })
                .into(),
        }));
    }

    /// The cell has run: its change has to be on a quorum before the log may refer to it.
    pub(super) fn finish(&mut self, seq: CellSeq) {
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

    pub(super) fn propose_finish(&mut self, seq: CellSeq) {
        self.clients.end_progress(&mut self.turn, &mut self.step);
        let now = self.step.now;
        let Some(finished) = self.turn.cell_mut().and_then(|cell| cell.finish(seq, now)) else {
            return;
        };
        let Finished { reply, outputs, delta } = finished;
        let before = self.log.state().pinned();
        let host = self.members.host().as_str();
        let delta = Delta {
            groups: delta.groups,
            deleted: [delta.deleted, saves::spent_records(facts!(self), &self.gaps)].concat(),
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

    pub(super) fn cell_finished(&mut self, finished: &CellFinished, seq: CellSeq) {
        let Some(cell) = self.take_cell(seq) else {
            return;
        };
        let cell = match self.history.owns(&cell) {
            true => self
                .history
                .finished(cell, finished, &self.log, &mut self.process, &mut self.step),
            false => Some(cell),
        };
        let Some(cell) = cell else {
            return;
        };
        self.passes.cell_committed(self.log.state().version());
        self.passes.send_postponed(&cell);
        if cell.ran_in(self.process.number()) {
            self.process.has_newest(&self.log);
        }
        Clients::answer_cell(&cell, &finished.reply, finished.outputs.last(), &mut self.step);
        if stops_queue(cell.message(), &finished.reply) {
            self.turn.abort_queue(&mut self.clients, &mut self.step);
        }
    }

    pub(super) fn cell_aborted(&mut self, aborted: &CellAborted, seq: CellSeq) {
        let Some(cell) = self.take_cell(seq) else {
            return self.clients.ended_left_cell(seq, &self.log, &mut self.step);
        };
        if cell.ran_in(self.process.number()) {
            // It holds what the cell did before it was cut.
            self.process.kill(&mut self.step);
        }
        if cell.has_told_end() {
            // Only clients that asked since then do not know it.
            Clients::answer_cell(&cell, &aborted.reply, None, &mut self.step);
        } else {
            self.turn
                .announce_cut(&cell, aborted, &mut self.clients, &mut self.step);
        }
    }

    /// The cell at this position has its outcome. If it was still running here, what the child holds is not that outcome.
    pub(super) fn take_cell(&mut self, seq: CellSeq) -> Option<Cell> {
        let cell = self.turn.take_at(seq)?;
        if matches!(cell.phase(), Phase::Running { .. } | Phase::Storing { .. }) {
            self.process.kill(&mut self.step);
        }
        // Another replica may have ended it, while it ran here.
        self.gpus.give_back(&mut self.step);
        Some(cell)
    }

    /// Ends the cell at hand, which never started, with an error.
    pub(super) fn refuse_cell(&mut self, ename: &str, evalue: &str) {
        self.hide_wait_notice();
        if let Some(cell) = self.turn.take() {
            self.gpus.give_back(&mut self.step);
            self.turn
                .refuse(&cell, ename, evalue, &mut self.clients, &mut self.step);
        }
    }
}
