//! The life of a cell on its executor: queue, lease, start (one commit), run, store, finish (one commit), reply.

use nbos_protocol::{CellSeq, Origin, Refusal};
use nbos_python::{Captured, RawDelta, Released};

use crate::core::durable::Asked;
use crate::core::event::Arrival;
use crate::core::gpus::{Needs, Preference, for_python};
use crate::core::process::Subshells;
use crate::core::turn::{Cell, Missing, Phase};
use crate::core::{Action, ChildCommand, Clients, Core, Micros};
use crate::state::{AbortReason, Applied, CellStarted, Command};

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
            self.abort_queue();
        }
        if self.turn.cell().is_none() {
            self.start_next_cell();
        }
        let Some(cell) = self.turn.cell() else {
            return;
        };
        match *cell.phase() {
            Phase::Ready { .. } if self.gpus.lost().is_some() => self.cell_lost_child(),
            // The copy of earlier cells has failed since this one was started.
            Phase::Ready { seq } if self.lost_cells().is_some() => self.cut_cell(seq, AbortReason::NotStored, None),
            Phase::Ready { seq } if self.has_history_cell() => self.advance_history_cell(seq),
            Phase::Ready { .. } if self.child_is_to_go() => {}
            Phase::Ready { .. } if self.gpus.lease().is_some() && self.residue.is_leaving(&self.process) => {}
            Phase::Ready { seq } if self.gpus.lease().is_some() && self.residue.gpus_left(&self.process).is_some() => {
                self.cut_cell(seq, AbortReason::GpusLost, Some(STAYS_SUSPENDED.to_owned()));
            }
            Phase::Ready { seq } if self.child_is_current_before(seq) && self.has_permit() => {
                self.run(seq);
            }
            Phase::Running { seq } if cell.complete().is_some_and(|arrival| self.postpones(cell, arrival)) => {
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

    pub(in crate::core) fn delta_captured(&mut self, arrival: Arrival, mut delta: RawDelta) {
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
        }
    }

    /// The cell's code has ended and its GPUs are free, but for what could not leave them: the lease ends here, before its change
    /// is even captured.
    pub(in crate::core) fn released(&mut self, released: &Released) {
        let runs = |cell: &Cell| cell.msg_id() == released.msg_id && cell.is_running();
        if self.turn.cell().is_some_and(runs) {
            self.gpus.give_back(&mut self.step);
            self.left_behind(&released.left);
        }
    }

    /// The chunks of a change are on a quorum, or could not be stored.
    pub(in crate::core) fn stored(&mut self, change: Arrival, result: Result<(), Refusal>) {
        let seq = match self.turn.phase() {
            Some(Phase::Storing { seq }) if self.turn.arrival() == Some(change) => *seq,
            _ if self.keeper.stored(change, &result) => return,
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
    pub(in crate::core) fn tell_waiting(&mut self, failure: &Refusal) {
        if self.turn.cell_mut().is_some_and(Cell::tell_waiting) {
            self.tell(&format!(
                "[{}] the cell has run; what it changed cannot be stored yet, trying again: {}\n",
                failure.code, failure.message
            ));
        }
    }

    /// Says something on the cell's stderr. Before it starts, that is not one of its outputs: it may run on another host, which numbers them
    /// from the first, and clients are given each number once.
    pub(in crate::core) fn tell(&mut self, text: &str) {
        if let Some(cell) = self.turn.cell_mut() {
            let header = cell.header().clone();
            let message = self.clients.stderr(Some(header), text, self.step.now);
            let place = cell.phase().seq().map(|_| cell.add_output(&message, &mut self.step));
            Clients::publish(place, message, &mut self.step);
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
                    self.tell_resumed();
                }
            }
            (Command::CellStarted(started), Applied::AlreadyDone { seq }) => {
                let is_it = |cell: &Cell| cell.msg_id() == started.msg_id && *cell.phase() == Phase::Starting;
                if let Some(cell) = self.turn.take_if(is_it) {
                    self.gpus.give_back(&mut self.step);
                    self.replay_to_all(seq, cell.msg_id(), cell.origins());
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
        self.end_progress();
        if let Some(cell) = self.turn.take() {
            if cell.has_begun() {
                self.kill_child();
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
    pub(in crate::core) fn fence(&mut self) {
        self.end_cell(AbortReason::CutOff, "the replica lost its right to run");
    }

    /// Cuts the running cell by ending its process.
    pub(in crate::core) fn end_cell(&mut self, reason: AbortReason, why: &str) {
        if self.turn.cell_mut().is_some_and(|cell| cell.end_for(reason)) {
            self.end_child(why);
        }
    }

    /// Ends the wait for a process that does not say all that it has to at the end of a cell.
    pub(in crate::core) fn check_cell_deadline(&mut self) {
        match self.turn.cell().and_then(|cell| cell.lacks(self.step.now)) {
            Some(Missing::Change) => self.end_child("the shim did not report the cell's change of state"),
            Some(Missing::Idle) => self.end_without_idle(),
            None => {}
        }
    }

    /// The cell has ended, and the message that says so was lost: its clients get one from here.
    fn end_without_idle(&mut self) {
        self.tell("[NB0515] output of this cell may be lost: its process wrote faster than this host could read\n");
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
            || self.holds_cells_back()
            || self.restarts.are_due() && self.members.quorum_is_up()
            || self.keeper.owes_reply()
            || self.awaits_origin()
            || self.child_is_to_go()
            || self.residue.is_leaving(&self.process)
            || !self.acting_here()
            || self.log.state().running().is_some()
        {
            return;
        }
        self.abort_stopped();
        let is_behind_loss = self.turn.waiting().next().is_some_and(|it| self.is_behind_loss(it));
        let next = match is_behind_loss {
            true => self.turn.take_next_before(self.step.now.saturating_sub(LOSS_WAITS_US)),
            false => self.turn.take_next(),
        };
        let Some(queued) = next else {
            return;
        };
        self.failures.forget(&queued.msg_id);
        if let Some(seq) = self.log.state().outcomes().seq_of(&queued.msg_id) {
            self.replay_to_all(seq, &queued.msg_id, &queued.origins);
            return self.start_next_cell();
        }
        let Some(mut queued) = self.take_history_cell(queued) else {
            if self.turn.cell().is_none() {
                self.start_next_cell();
            }
            return;
        };
        let needs = self.resume(&mut queued).and_then(|()| {
            Asked::of(&queued.message)?;
            Needs::of(
                &queued.message,
                &queued.meta,
                self.spec.gpus,
                Preference::of(self.log.state()),
            )
            .map_err(|why| format!("NB0414: {why}"))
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
                self.refuse(&cell, "ValueError", &why);
                self.start_next_cell();
            }
        }
    }

    /// The cell is this replica's to run: GPUs first, if it needs any.
    pub(in crate::core) fn begin_cell(&mut self, mut cell: Cell) {
        self.gpus.cancel(&mut self.step);
        self.return_claimed();
        if let Some(gpus) = self.residue.cuda_gpus(&self.process)
            && cell.needs().may_trespass()
        {
            // Only a new process cannot reach the GPUs. The cell gets one if its user wants no GPU and nothing is lost by it.
            if cell.needs().are_declined() && !self.process_is_kept() && !self.residue.has_left_memory(&self.process) {
                self.residue.cannot_follow(&self.process);
                return self.turn.requeue(cell, self.step.now);
            }
            let because = match self.residue.gpus_left(&self.process) {
                Some(_) => "memory of this session was put aside while others used its GPUs, and the cell may need it",
                None => "CUDA runs in this session's process, and the cell may use it",
            };
            cell.needs_mut().lease_anyway(gpus, because);
        }
        if self.holds_stale() {
            cell.needs_mut().stay_here();
        }
        if cell.needs().gpus() > 0 {
            cell.enter(Phase::AwaitingGpus, self.step.now);
            let epoch = self.log.state().epoch();
            let here_for = if self.is_at_work() { STAYS_US } else { 0 };
            self.gpus
                .find(epoch, cell.msg_id(), cell.needs(), here_for, &mut self.step);
            self.turn.begin(cell);
        } else {
            self.turn.begin(cell);
            self.propose_start();
        }
    }

    /// The cell runs no code, so it cannot reach a GPU.
    pub(in crate::core) fn begin_without_gpus(&mut self, cell: Cell) {
        self.gpus.cancel(&mut self.step);
        self.return_claimed();
        self.turn.begin(cell);
        self.propose_start();
    }

    /// The cell at hand has all that it needs. Its start makes this replica the executor, if it is not.
    pub(in crate::core) fn propose_start(&mut self) {
        if self.is_executor() && self.turn.is_promised(self.step.now) {
            // The successor's command might reach the log after this cell, and no pass would find what the cell's capture has missed.
            return self.requeue_cell();
        }
        if self.refuse_after_loss() {
            return;
        }
        self.passes.come_too_early(&mut self.step);
        let epoch = if self.is_executor() {
            self.log.state().epoch()
        } else {
            self.log.state().epoch().next()
        };
        let point = self.point_before_cell();
        self.note_unkept();
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        cell.enter(Phase::Starting, self.step.now);
        self.permit.begin(cell.msg_id(), self.step.now);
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
            meta.ended = self.take_lost_homes();
            self.show_waking();
            self.tell_gaps();
            self.tell_work_left();
            self.tell_durability();
            self.step
                .push(Action::Child(ChildCommand::Run { message, meta, lease }));
        }
    }

    /// The cell had its outcome already: the clients that sent it again get that.
    pub(in crate::core) fn replay_to_all(&mut self, seq: CellSeq, msg_id: &str, origins: &[Origin]) {
        let outcome = self.log.state().outcomes().get(seq);
        for origin in origins {
            self.clients.replay(outcome, msg_id, origin, &mut self.step);
        }
    }

    /// The cell at hand has not started, and is tried again when the way is clear: here or at another executor.
    pub(in crate::core) fn requeue_cell(&mut self) {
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
        let evalue = format!("NB0406: the Python process cannot be started: {why}");
        match self.turn.phase() {
            // It started in the log: it must end there.
            Some(Phase::Ready { .. }) => self.cell_lost_child(),
            Some(_) => {}
            None => {
                while let Some(queued) = self.turn.take_next() {
                    let cell = Cell::new(queued, Needs::asked(0), self.step.now);
                    self.refuse(&cell, "KernelUnavailable", &evalue);
                }
            }
        }
    }
}
