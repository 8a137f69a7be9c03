//! The life of a cell on its executor: queue, lease, start (one commit), run, store, finish (one commit), reply.

use nbos_protocol::CellSeq;
use nbos_protocol::internal::{Coded, CodedError, ErrorCode};
use nbos_python::Captured;
use nbos_python::internal::Capture;

use crate::core::durable::Asked;
use crate::core::event::Arrival;
use crate::core::gpus::{Needs, Preference, for_python};
use crate::core::history::{Handling, Leave};
use crate::core::process::Subshells;
use crate::core::turn::{Cell, Missing, Phase};
use crate::core::{Action, ChildCommand, Core, HistoryCells, Micros, durable, gaps, saves};
use crate::state::{AbortReason, Applied, Asker, CellStarted, Command};

/// A session with something at work beside its cells waits this long for GPUs of its host, before another host may run the cell.
const STAYS_US: Micros = 5_000_000;

/// A process that the driver has not brought back would wait for ever at its first call of CUDA.
const STAYS_SUSPENDED: &str = "its code has not begun: the session's process was put aside, and can return only to as many GPUs as it had. \
    Ask for that number, or delete the pinned variables and end the background work that keep the process";

/// "Run All" takes a moment to send its cells. The error for a loss waits so long, because it has to stop all of them.
const LOSS_WAITS_US: Micros = 300_000;

impl Core {
    /// Moves the cell at hand on, or begins the next one.
    pub(in crate::core) fn advance_cell(&mut self) {
        // The cells that were sent with `exit()` do not run.
        if !self.turn.has_begun() && self.restarts.begin_own(self.step.now) {
            self.turn.abort_queue(&mut self.clients, &mut self.step);
        }
        if self.turn.cell().is_none() {
            self.start_next_cell();
        }
        let Some(cell) = self.turn.cell() else {
            return;
        };
        match *cell.phase() {
            Phase::AwaitingGpus if self.gpus.lease().is_some() || self.gpus.lost().is_some() => self.start_with_gpus(),
            Phase::Ready { .. } if self.gpus.lost().is_some() => self.cell_lost_child(),
            // The copy of earlier cells has failed since this one was started.
            Phase::Ready { seq } if self.passes.lost_cells(&self.log).is_some() => {
                self.cut_cell(seq, AbortReason::NotStored, None)
            }
            Phase::Ready { seq } if self.history.has_cell(&self.turn) => self.advance_history_cell(seq),
            Phase::Ready { .. } if self.residue.ends_process(facts!(self)) => {}
            Phase::Ready { .. } if self.gpus.lease().is_some() && self.residue.is_leaving(&self.process) => {}
            Phase::Ready { seq } if self.gpus.lease().is_some() && self.residue.gpus_left(&self.process).is_some() => {
                self.cut_cell(seq, AbortReason::GpusLost, Some(STAYS_SUSPENDED.to_owned()));
            }
            Phase::Ready { seq }
                if self.child_is_current_before(seq) && self.lease.is_valid(&self.members, self.step.now) =>
            {
                self.run(seq);
            }
            // A notice that child processes keep the GPUs belongs among the cell's outputs.
            Phase::Running { .. } if self.gpus.work.is_looking() => {}
            Phase::Running { seq }
                if cell
                    .complete()
                    .is_some_and(|arrival| durable::postpones(cell, arrival, &self.log, &self.passes, &self.spec)) =>
            {
                self.finish_early(seq);
            }
            Phase::Running { seq } if cell.complete().is_some_and(|arrival| !self.passes.come_before(arrival)) => {
                self.finish(seq);
            }
            // This replica has replaced the process, because what it held was not the session's.
            Phase::Running { .. } if !cell.ran_in(self.process.number()) => self.cell_lost_child(),
            Phase::Asking { .. }
            | Phase::Moving { .. }
            | Phase::AwaitingGpus
            | Phase::Starting
            | Phase::Ready { .. }
            | Phase::Running { .. }
            | Phase::Storing { .. }
            | Phase::Committing { .. } => {}
        }
        self.advance_placing();
        self.advance_gpus();
        self.fail_queue_without_child();
    }

    pub(super) fn delta_captured(&mut self, arrival: Arrival, mut delta: Capture) {
        let Captured::Cell { msg_id } = &delta.of else {
            return;
        };
        if let Some(cell) = self.turn.cell_mut().filter(|cell| cell.msg_id() == msg_id) {
            let (before, cuda) = (Preference::of(self.log.state()), self.residue.cuda_gpus(&self.process));
            delta
                .groups
                .extend(cell.needs().new_preference(&before, cuda, self.spec.gpus));
            delta.groups.extend(Asked::group(cell.message()));
            cell.hear_change(arrival, delta, self.step.now);
            // A process that does not say when its GPUs are free has freed them by now.
            self.gpus.give_back(&mut self.step);
            self.tell_kept();
        }
    }

    /// The chunks of a change are on a quorum, or could not be stored.
    pub(in crate::core) fn stored(&mut self, change: Arrival, result: Result<(), CodedError>) {
        let seq = match self.turn.phase() {
            Some(Phase::Storing { seq }) if self.turn.arrival() == Some(change) => *seq,
            _ if self.history.stored(change, &result) => return,
            _ => return self.find_stored(change, result),
        };
        match result {
            Ok(()) => self.propose_finish(seq),
            Err(failure) => {
                // The change exists in this process only and cannot be made safe: the session stays as before.
                if let Some(cell) = self.turn.cell_mut() {
                    cell.fail_to_store(failure);
                }
                self.end_child("what the cell changed could not be stored");
            }
        }
    }

    /// Says once on the cell's stderr what its end waits for.
    pub(in crate::core) fn tell_waiting(&mut self, failure: &CodedError) {
        if self.turn.cell_mut().is_some_and(Cell::tell_waiting) {
            self.tell(&format!(
                "[{}] the cell has run; what it changed cannot be stored yet, trying again: {}\n",
                failure.code.general(),
                failure.refusal().message
            ));
        }
    }

    /// Reacts to a committed command on behalf of the cell at hand.
    pub(in crate::core) fn cell_applied(&mut self, command: &Command, applied: Applied) {
        match (command, applied) {
            (Command::CellStarted(started), _) if started.executor != self.members.me() => {
                self.gpus.cancel_for(&started.msg_id, &mut self.step);
            }
            (Command::CellStarted(started), Applied::Started { seq }) => {
                // A start that was given up may reach the log when the same request is at hand again, and has no GPUs yet.
                let is_it = |cell: &&mut Cell| cell.msg_id() == started.msg_id && *cell.phase() == Phase::Starting;
                if let Some(cell) = self.turn.cell_mut().filter(is_it) {
                    cell.enter(Phase::Ready { seq }, self.step.now);
                    saves::tell_resumed(
                        &self.log,
                        &self.members,
                        &mut self.turn,
                        &mut self.clients,
                        &mut self.step,
                    );
                }
            }
            (Command::CellStarted(started), Applied::AlreadyDone { seq }) => {
                let is_it = |cell: &Cell| cell.msg_id() == started.msg_id && *cell.phase() == Phase::Starting;
                if let Some(cell) = self.turn.take_if(is_it) {
                    self.gpus.give_back(&mut self.step);
                    self.clients
                        .replay_to_all(seq, cell.msg_id(), cell.origins(), &self.log, &mut self.step);
                }
            }
            (Command::CellStarted(_), Applied::Stale) if self.turn.phase() == Some(&Phase::Starting) => {
                self.requeue_cell()
            }
            (Command::CellFinished(finished), Applied::Finished { seq }) => self.cell_finished(finished, seq),
            (Command::CellAborted(aborted), Applied::Aborted { seq }) => self.cell_aborted(aborted, seq),
            _ => {}
        }
    }

    /// Another replica is the executor now: what runs here is void, what waits here is sent again by its gateway.
    pub(in crate::core) fn lost_executor_role(&mut self) {
        self.clients.end_progress(&mut self.turn, &mut self.step);
        if let Some(cell) = self.turn.take() {
            if cell.has_begun() {
                self.process.kill(&mut self.step);
            }
            match cell.phase() {
                Phase::Moving { .. } => self.forward(&cell),
                Phase::Storing { .. } => self.step.push(Action::StopStoring),
                _ => {}
            }
        }
        self.gpus.give_back(&mut self.step);
        self.drop_finds();
        self.clients.forget_owed();
        self.log.drop_waiting();
        self.restarts.forget_own();
        self.turn.stop_yielding();
        self.turn.take_queue();
    }

    /// The running cell will get no permit any more, or has lost its GPUs.
    pub(super) fn fence(&mut self) {
        self.end_cell(AbortReason::CutOff, "the replica lost its right to run");
    }

    /// Cuts the running cell by ending its process.
    pub(super) fn end_cell(&mut self, reason: AbortReason, why: &str) {
        if self.turn.cell_mut().is_some_and(|cell| cell.end_for(reason)) {
            self.end_child(why);
        }
    }

    /// Ends the wait for a process that does not say all that it has to at the end of a cell.
    pub(in crate::core) fn check_cell_deadline(&mut self) {
        match self.turn.cell().and_then(|cell| cell.lacks(&mut self.step)) {
            Some(Missing::Change) => self.end_child("the shim did not report the cell's change of state"),
            Some(Missing::Idle) => self.end_without_idle(),
            None => {}
        }
    }

    /// The cell has ended, and the message that says so was lost: its clients get one from here.
    fn end_without_idle(&mut self) {
        self.tell(&format!(
            "[{}] output of this cell may be lost: its process wrote faster than this host could read\n",
            ErrorCode::OutputLost
        ));
        if let Some(cell) = self.turn.cell_mut() {
            let header = cell.header().clone();
            cell.hear_idle(self.clients.make_idle(cell.msg_id(), header, self.step.now));
        }
    }

    fn child_is_current_before(&self, seq: CellSeq) -> bool {
        self.child_is_current() && self.log.state().cells().next() == seq
    }

    fn start_next_cell(&mut self) {
        if !self.turn.has_queue()
            || self.log.is_proposing()
            || self.turn.yields(self.step.now)
            || self.stopping.holds_cells_back(facts!(self))
            || self.restarts.are_due() && self.members.quorum_is_up()
            || self.history.owes_reply()
            || self.seeding.awaits_origin(&self.log)
            || self.residue.ends_process(facts!(self))
            || self.residue.is_leaving(&self.process)
            || !self.acting_here()
            || self.log.state().running().is_some()
        {
            return;
        }
        self.turn.abort_stopped(&self.log, &mut self.clients, &mut self.step);
        let is_behind_loss = self
            .turn
            .waiting()
            .next()
            .is_some_and(|it| gaps::is_behind_loss(it, facts!(self)));
        let next = match is_behind_loss {
            true => self.turn.take_next_after(LOSS_WAITS_US, &mut self.step),
            false => self.turn.take_next(),
        };
        let Some(mut queued) = next else {
            return;
        };
        self.turn.forget_failure(&queued.msg_id);
        if let Some(seq) = self.log.state().outcomes().seq_of(&queued.msg_id) {
            self.clients
                .replay_to_all(seq, &queued.msg_id, &queued.origins, &self.log, &mut self.step);
            return self.start_next_cell();
        }
        if let Some(handling) = self.history.begin(&queued, facts!(self)) {
            let cell = Cell::new(queued, Needs::asked(0), self.step.now);
            match handling {
                Handling::AtOnce(answer) => HistoryCells::answer_at_once(
                    &cell,
                    answer,
                    &self.members,
                    &mut self.turn,
                    &mut self.clients,
                    &mut self.step,
                ),
                Handling::Logged => {
                    self.gpus.cancel(&mut self.step);
                    self.return_claimed();
                    self.turn.begin(cell);
                    self.propose_start();
                }
            }
            if self.turn.cell().is_none() {
                self.start_next_cell();
            }
            return;
        }
        let needs = saves::resume(&mut queued, &self.log).and_then(|()| {
            Asked::of(&queued.message)?;
            Needs::of(
                &queued.message,
                &queued.meta,
                self.spec.gpus,
                Preference::of(self.log.state()),
            )
            .map_err(|why| format!("{}: {why}", ErrorCode::GpuCountUnclear))
        });
        match needs {
            Ok(needs) if is_behind_loss => {
                self.turn.begin(Cell::new(queued, needs, self.step.now));
                self.refuse_after_loss();
                self.start_next_cell();
            }
            Ok(needs) => self.place_cell(Cell::new(queued, needs, self.step.now)),
            Err(why) => {
                let cell = Cell::new(queued, Needs::asked(0), self.step.now);
                self.turn
                    .refuse(&cell, "ValueError", &why, &mut self.clients, &mut self.step);
                self.start_next_cell();
            }
        }
    }

    /// The cell is this replica's to run: GPUs first, if it needs any.
    pub(super) fn begin_cell(&mut self, mut cell: Cell) {
        self.gpus.cancel(&mut self.step);
        self.return_claimed();
        if let Some(gpus) = self.residue.cuda_gpus(&self.process)
            && cell.needs().may_trespass()
        {
            // Only a new process cannot reach the GPUs. The cell gets one if its user wants no GPU and nothing is lost by it.
            if cell.needs().are_declined()
                && !self.facts().process_is_kept()
                && !self.residue.has_left_memory(&self.process)
            {
                self.residue.cannot_follow(&self.process);
                return self.turn.requeue(cell, self.step.now);
            }
            let because = match self.residue.gpus_left(&self.process) {
                Some(_) => "memory of this session was put aside while others used its GPUs, and the cell may need it",
                None => "CUDA runs in this session's process, and the cell may use it",
            };
            cell.needs_mut().lease_anyway(gpus, because);
        }
        if self.process.holds_stale(&self.log) || self.is_tied_by_work() {
            cell.needs_mut().stay_here();
        }
        if cell.needs().gpus() > 0 {
            self.spare.note_use(self.step.now);
            cell.enter(Phase::AwaitingGpus, self.step.now);
            self.turn.begin(cell);
            self.find_gpus();
        } else {
            self.turn.begin(cell);
            self.propose_start();
        }
    }

    pub(super) fn find_gpus(&mut self) {
        let Some(cell) = self.turn.cell() else {
            return;
        };
        if self.gpus.work.is_active() {
            return self.gpus.park(cell.needs().gpus(), self.step.now);
        }
        self.gpus.takes_any = !self.facts().process_is_kept();
        let epoch = self.log.state().epoch();
        let here_for = if self.facts().is_at_work() && !cell.needs().stays_here() {
            STAYS_US
        } else {
            0
        };
        self.gpus
            .find(epoch, cell.msg_id(), cell.needs(), here_for, &mut self.step);
    }

    /// The cell at hand has all that it needs. Its start makes this replica the executor, if it is not.
    pub(super) fn propose_start(&mut self) {
        if self.log.is_executor() && self.turn.is_promised(self.step.now) {
            // The successor's command might reach the log after this cell, and no pass would find what the cell's capture has missed.
            return self.requeue_cell();
        }
        if self.refuse_after_loss() {
            return;
        }
        self.passes.come_too_early(&mut self.step);
        let epoch = if self.log.is_executor() {
            self.log.state().epoch()
        } else {
            self.log.state().epoch().next()
        };
        let point = self.retention.point_before_cell(facts!(self), &self.history);
        self.gaps.note_unkept(facts!(self), &self.history);
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        cell.enter(Phase::Starting, self.step.now);
        self.lease.begin(cell.msg_id(), self.step.now);
        let command = CellStarted {
            msg_id: cell.msg_id().to_owned(),
            header: cell.header().clone(),
            executor: self.members.me(),
            epoch,
            gpus: cell.needs().gpus(),
            point,
        };
        self.propose(Command::CellStarted(command));
    }

    fn run(&mut self, seq: CellSeq) {
        if let Some(cell) = self.turn.cell_mut() {
            cell.run(seq, self.process.number(), self.step.now);
            self.clients.note_activity(self.step.now);
            self.passes.outdate();
            self.process.serves();
            self.saves.begin();
            let lease = self.gpus.lease();
            if lease.is_some() {
                self.residue.uses_gpus();
            }
            // Only on the main thread a cell can be interrupted, and gets its tensors back on their GPUs.
            let message = Subshells::for_main_shell(for_python(cell.message()));
            let mut meta = Box::new(cell.meta().clone());
            self.notebook_gpus = meta.notebook_gpus.or(self.notebook_gpus);
            meta.ended = self.homes.take_lost(&self.log, &self.members);
            self.sleep
                .show_waking(facts!(self), &self.history, &mut self.clients, &mut self.step);
            self.tell_gaps();
            if let Some(text) = self.homes.notice(facts!(self)) {
                self.tell(&text);
            }
            self.tenure
                .tell_unread(&mut self.turn, &mut self.clients, &mut self.step);
            durable::tell(&self.log, &mut self.turn, &self.spec, &mut self.clients, &mut self.step);
            self.step
                .push(Action::Child(ChildCommand::Run { message, meta, lease }));
        }
    }

    /// The cell at hand has not started, and is tried again when the way is clear: here or at another executor.
    pub(super) fn requeue_cell(&mut self) {
        if let Some(cell) = self.turn.take() {
            self.gpus.give_back(&mut self.step);
            self.turn.requeue(cell, self.step.now);
        }
    }

    /// No Python process can be had on this host: say so instead of waiting for ever.
    fn fail_queue_without_child(&mut self) {
        let Some(why) = self.process.failure() else {
            return;
        };
        let evalue = format!(
            "{}: the Python process cannot be started: {why}",
            ErrorCode::PythonNotStarted
        );
        match self.turn.phase() {
            // It started in the log: it must end there.
            Some(Phase::Ready { .. }) => self.cell_lost_child(),
            Some(_) => {}
            None => self
                .turn
                .refuse_queue(0, "KernelUnavailable", &evalue, &mut self.clients, &mut self.step),
        }
    }

    /// Ends the cell at hand with an error if it is behind a loss. The error also stops the cells that were sent with it.
    fn refuse_after_loss(&mut self) -> bool {
        if !self
            .turn
            .cell()
            .is_some_and(|cell| gaps::is_behind_loss(cell.message(), facts!(self)))
        {
            return false;
        }
        let asker = self.turn.asker();
        let loss = gaps::loss_for(asker.as_ref(), facts!(self));
        // No person sees the reply to a silent request.
        if asker.is_some() {
            self.note_told(asker);
        }
        self.gpus.cancel(&mut self.step);
        self.refuse_cell("SessionWentBack", &format!("{loss}. This cell has not run"));
        true
    }

    /// The cell at hand begins to run. Its point has the records, so an undo of this cell brings them back.
    fn tell_gaps(&mut self) {
        let Some(gaps) = gaps::news(facts!(self)) else { return };
        self.note_told(self.turn.asker());
        if !gaps.is_empty() {
            self.tell(&format!("[{}] {gaps}\n", ErrorCode::StateHasGaps));
        }
    }

    pub(in crate::core) fn note_told(&mut self, to: Option<Asker>) {
        self.propose(self.gaps.told(to, facts!(self)));
    }

    /// The log has started the cell at this position.
    fn advance_history_cell(&mut self, seq: CellSeq) {
        HistoryCells::announce(&mut self.turn, &mut self.clients, &mut self.step);
        let works = self.facts().is_at_work() || self.homes.have_work(&self.log) || self.consoles.runs();
        let leave = if works { Leave::MissingForWork } else { Leave::Missing };
        let result = self.history.advance(
            leave,
            &self.log,
            &self.process,
            &mut self.passes,
            &self.turn,
            &mut self.step,
        );
        if let Some(result) = result {
            let finish = HistoryCells::finish(
                seq,
                result,
                &self.log,
                &self.members,
                &mut self.turn,
                &mut self.clients,
                &mut self.step,
            );
            self.propose(finish);
        }
    }

    pub(in crate::core) fn advance_subshell_cells(&mut self) {
        // In a process that stays for other reasons the cells go on, as threads of the notebook do.
        if self.consoles.are_left_behind(&self.log, &self.process) && !self.facts().process_is_kept() {
            self.process.kill(&mut self.step);
            self.start_child();
        }
        self.consoles.advance(facts!(self), &mut self.clients, &mut self.step);
        self.consoles.start(
            self.access(),
            &self.log,
            &self.process,
            &mut self.passes,
            &mut self.turn,
            &mut self.step,
        );
    }
}
