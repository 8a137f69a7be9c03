//! What the Python process does, and what follows from that for the others.

use std::sync::Arc;

use nbos_protocol::Channel;
use nbos_protocol::internal::{CodedError, ErrorCode, KernelReply};
use nbos_python::internal::{Capture, ProcessEvent};
use nbos_python::{Captured, Group};

use crate::core::process::{
    After, Appetite, Found, Pressure, Process, Wanted, check_takes_us, delta_of, keys_of, pass_takes_us,
};
use crate::core::role::YIELD_US;
use crate::core::saves::Saved;
use crate::core::turn::{Cell, Phase};
use crate::core::{Action, Arrival, ChildCommand, Core, Micros, Suspension, Ticket, saves};
use crate::state::{Applied, Command, Record, SavePoint, Written};

/// A cell that has waited this long for its process to load the session is told so. Large libraries take half of it on a busy machine.
const TELL_LOADING_US: Micros = 20_000_000;

impl Core {
    pub(in crate::core) fn start_child(&mut self) {
        if !self.seeding.awaits_origin(&self.log) && self.process.start(&mut self.step) {
            self.begin_process();
        }
    }

    fn begin_process(&mut self) {
        self.passes.begin_process();
        self.spare.begin_process(&mut self.step);
        self.sleep.wake(self.step.now);
    }

    /// The child is up and holds the state of the last cell.
    pub(in crate::core) fn child_is_current(&self) -> bool {
        self.process.is_current(&self.log)
    }

    pub(in crate::core) fn child_event(&mut self, event: ProcessEvent) {
        let now = self.step.now;
        match event {
            ProcessEvent::Building { text } => {
                self.process.note_building(now);
                if !text.is_empty() {
                    self.tell_busy();
                    self.tell(&text);
                }
            }
            ProcessEvent::Ready { pid } => self.process.came_up(pid),
            ProcessEvent::Message { channel, message } => self.pass_on(channel, message, None),
            ProcessEvent::Delta(delta) => self.captured(delta),
            ProcessEvent::Chunk(chunk) => {
                self.passes.take_chunk(chunk);
                self.retention.chunk_arrived();
                if let Some(cell) = self.turn.cell_mut() {
                    cell.hear_chunk(now);
                }
            }
            ProcessEvent::ChunkWaits(failure) => {
                if let Some(cell) = self.turn.cell_mut() {
                    cell.stall();
                }
                self.retention.hear_obstacle(&failure);
                self.tell_waiting(&failure);
            }
            ProcessEvent::ChunkLost(failure) => self.chunk_lost(failure),
            ProcessEvent::Applying { id, left } => self.process.apply_leaves(id, &left, &self.log, now),
            ProcessEvent::Applied { id, failed } => {
                self.process.has_applied(id, now);
                self.history
                    .tell_not_restored(&failed, &mut self.clients, &mut self.step);
            }
            ProcessEvent::Need { id, keys } => self.process.needs(id, keys, &self.log, &mut self.step),
            ProcessEvent::Touched { id, names, gpu } => self.touched(id, &names, gpu),
            ProcessEvent::Released(released) => self.released(&released),
            ProcessEvent::ReleasedAtPrompt(released) => {
                self.tenure.note_yielded(&released.msg_id);
                self.released(&released);
                self.note_pause();
            }
            ProcessEvent::GpuWork { id, what } => self.work_asks(id, &what),
            ProcessEvent::GpuRest { left, waits } => {
                if let Some(cell) = self.turn.cell().filter(|cell| waits && cell.is_running()) {
                    self.tenure.note_yielded(cell.msg_id());
                }
                self.work_rests(&left);
                if waits {
                    self.note_pause()
                } else {
                    self.rotation.end_pause()
                }
            }
            ProcessEvent::Cuda { shown } => self.residue.cuda_started(&shown, &self.process),
            // The shell has heard it: it tells the host's ledger, or brings files to other hosts.
            ProcessEvent::Vacated { .. }
            | ProcessEvent::Aside { .. }
            | ProcessEvent::Ask { .. }
            | ProcessEvent::Files { .. } => {}
            ProcessEvent::Exited { why } => self.child_exited(why),
        }
    }

    /// Brings the child to the last committed state, or a step nearer.
    pub(in crate::core) fn sync_child(&mut self) {
        let serves = self.acting_here() && !self.process.rests();
        let wanted = self.process.is_off() && (serves || self.members.is_joining() || self.handovers.are_waiting());
        if wanted || self.process.is_due(&mut self.step) {
            self.start_child();
        }
        let can_apply = self.process.is_behind(&self.log) && !self.turn.has_begun() && !self.passes.have_finds();
        let is_needed = serves || !self.turn.is_idle() || self.handovers.are_waiting();
        if can_apply
            && (is_needed || !self.process.gathers(&mut self.step))
            && !self.process.catch_up(&self.log, &mut self.step)
        {
            self.process.kill(&mut self.step);
            self.start_child();
        }
        self.flush_backlog();
    }

    /// Clients' messages that waited for the process reach it.
    fn flush_backlog(&mut self) {
        // A standby's process is not heard, so a message waits until the log has made this replica the executor.
        let can_answer = self.child_is_current() && self.acting_here();
        if !can_answer && !self.turn.has_begun() {
            return;
        }
        while let Some((channel, message)) = self.clients.next_kept() {
            if channel == Channel::Stdin {
                self.tenure.set_prompt(None);
            }
            // A widget's callback is user code, too.
            self.passes.outdate();
            let message = self.consoles.address(message, &self.process);
            Process::send(channel, message, &mut self.step);
        }
    }

    /// The session's state changed by this command.
    pub(in crate::core) fn remember_change(&mut self, command: &Arc<Command>) {
        if !self.log.is_executor() {
            let groups = delta_of(command).map_or(&[][..], |delta| &delta.groups);
            self.copies.want(groups.iter().flat_map(Group::chunks).copied());
        }
        self.spare.remember(command, &self.log, self.step.now);
        self.process.remember(command, &self.log, self.step.now);
    }

    /// Tells the client of a cell that waits for a process to load the session, once for each process.
    pub(in crate::core) fn tell_loading(&mut self) {
        let process = self.process.number();
        let waits = |cell: &&mut Cell| {
            matches!(cell.phase(), Phase::Asking { asked: None } | Phase::Ready { .. })
                && self.step.reached(cell.phase_since() + TELL_LOADING_US)
        };
        if self.process.is_loading()
            && self
                .turn
                .cell_mut()
                .filter(waits)
                .is_some_and(|cell| cell.tell_loading(process))
        {
            self.tell_busy();
            self.tell(&format!(
                "[{}] the Python process on {} is still loading this session's modules and variables; the cell runs when that is done\n",
                ErrorCode::SessionLoading,
                self.members.host()
            ));
        }
    }

    /// Ends the process for what it did, as if it had died.
    pub(in crate::core) fn end_child(&mut self, why: &str) {
        self.step.push(Action::NoteKill { why: why.to_owned() });
        self.step.push(Action::Child(ChildCommand::Kill));
        self.child_exited(why.to_owned());
    }

    fn child_exited(&mut self, why: String) {
        if !self.process.exited(why, self.step.now) {
            return;
        }
        self.clients.drop_kept();
        self.passes.lost_child(&self.log, &mut self.step);
        self.saves.lost_child(&mut self.passes, &mut self.step);
        // The next process is not asked about the same cell.
        if matches!(self.turn.phase(), Some(Phase::Asking { asked: Some(_) })) {
            self.run_here();
        }
        self.cell_lost_child();
        self.clients.process_died();
    }

    /// The child reports a change of state.
    fn captured(&mut self, mut delta: Capture) {
        self.gaps.complete(&mut delta, &self.log, &mut self.process, &self.turn);
        let arrival = self.passes.next_arrival();
        let Captured::Scrub { order } = delta.of else {
            if self.turn.is_running() && self.turn.arrival().is_none() {
                self.passes.cell_reported(&self.process);
            }
            return self.delta_captured(arrival, delta);
        };
        if self.turn.arrival().is_none() && SavePoint::among(&delta.groups).is_none() {
            self.clients.end_progress(&mut self.turn, &mut self.step);
        }
        // A process that was started while the log has yet to take a cell's result lacks that result, and so does all that it finds.
        let process = self.process.number();
        let lacks_cell = |cell: &Cell| cell.has_begun() && !cell.ran_in(process);
        // What a process found on top of an older state would undo what came since.
        let is_behind = !self.process.holds_newest(&self.log) || self.history.overtakes_process(&self.turn);
        if self.log.is_executor() && !self.turn.cell().is_some_and(lacks_cell) && !is_behind {
            if let Some(delta) = self.admit_find(arrival, delta) {
                self.passes.found(arrival, delta, &self.process);
            }
        } else if (is_behind || !self.log.is_executor()) && (self.process.stands_by() || self.facts().process_is_kept())
        {
            self.process.stand_by(keys_of(&delta).collect(), &mut self.step);
        } else if !delta.groups.is_empty() || !delta.deleted.is_empty() {
            // Left from when this replica was the executor, or the doing of a thread that a cell started: it is not the session's, and
            // the process will not report it again.
            let why = format!(
                "{}: it changed a state that the session has left behind",
                ErrorCode::DeltaOutdated
            );
            self.step.push(Action::NoteKill { why });
            self.process.kill(&mut self.step);
            self.start_child();
        }
        self.passes.answered(order, arrival);
        self.history.pass_answered(order);
        self.readers.passed(order, self.passes.next_arrival());
    }

    /// Moves what full passes have found towards the log.
    pub(in crate::core) fn advance_passes(&mut self) {
        if self.turn.is_finishing_early() {
            return;
        }
        let cell = self.turn.arrival();
        if let Some(command) = self.passes.advance(cell, &self.log, &mut self.step) {
            self.propose(command);
        }
    }

    /// The chunks of what a pass found are on a quorum, or could not be stored.
    pub(super) fn find_stored(&mut self, change: Arrival, result: Result<(), CodedError>) {
        if let Err(failure) = self.passes.stored(change, result) {
            if let Some(saved) = self.saves.failed(change, &failure, &mut self.passes) {
                return self.answer_save(saved);
            }
            // A cell of ten hours is not cut for the change of an earlier cell. Its own end waits for the next attempt.
            let code_runs = self.turn.is_running() && self.turn.arrival().is_none();
            if !(code_runs && self.passes.retry(self.step.now)) {
                self.find_lost(&failure);
            }
        }
    }

    /// The log has taken what a pass of this replica's process had found, or has refused it.
    pub(in crate::core) fn find_committed(&mut self, applied: Applied) {
        match self.passes.committed(applied, &self.process) {
            Found::HasNewest => self.process.has_newest(&self.log),
            Found::IsVoid => self.process.kill(&mut self.step),
            Found::IsGone => {}
        }
    }

    /// Finds that are not committed are void with the executor's role; a child that holds one must not go on as if they were the session's.
    pub(super) fn drop_finds(&mut self) {
        // The successor tells the user that postponed changes are lost, so they must not come back with a process that stays.
        let had_stale = self.process.holds_stale(&self.log);
        let has_lost_cells = self.passes.have_postponed() || had_stale;
        self.process.forget_stale();
        self.gaps.forget_unkept();
        let again = self.passes.drop_finds(&self.process, &mut self.step);
        if self.facts().process_is_kept() && !has_lost_cells {
            self.process.stand_by(again, &mut self.step);
        } else if had_stale || !again.is_empty() {
            self.process.kill(&mut self.step);
        }
    }

    /// What a pass found cannot be stored, and the process holds it.
    fn find_lost(&mut self, failure: &CodedError) {
        let text = format!(
            "[{}] a change that was found after the last cell could not be stored and is lost: {failure}\n",
            ErrorCode::LateChangeNotStored
        );
        self.clients.warn(None, &text, &mut self.step);
        self.passes.forget_finds();
        // A cell's own change came after the lost one.
        let process = self.process.number();
        if let Some(cell) = self.turn.cell_mut().filter(|cell| cell.ran_in(process)) {
            cell.fail_to_store(failure.clone());
        }
        self.end_child("a change that it holds could not be stored");
    }

    /// The change that the chunk belongs to cannot be committed: what the child holds is lost.
    fn chunk_lost(&mut self, failure: CodedError) {
        match self.turn.cell_mut().filter(|cell| cell.is_running()) {
            Some(cell) => {
                cell.fail_to_store(failure);
                self.end_child("what it captured could not be stored");
            }
            None => self.find_lost(&failure),
        }
    }

    /// Another replica is to become the executor: a full pass first, and no new cell meanwhile.
    pub(super) fn pass_for(&mut self, ticket: Ticket) {
        if self.gaps.delays_move(facts!(self)) {
            return self.step.answer(ticket, KernelReply::Busy);
        }
        if self.log.is_executor() && matches!(self.turn.phase(), Some(Phase::Starting | Phase::Ready { .. })) {
            // A pass would come before this cell, and miss what it changes. The other replica asks again.
            self.turn.yield_at_least_until(self.step.now + YIELD_US);
            return self.step.answer(ticket, KernelReply::Busy);
        }
        // A process that is still loading the session has run nothing since, so it holds nothing that the log does not have.
        let holds_more = self.log.is_executor() && self.process.holds_newest(&self.log);
        let passed = self.passes.have_passed_early(self.turn.arrival()) && !self.process.holds_stale(&self.log);
        if holds_more && !passed {
            let deadline = self.passes.wait_for(ticket, &self.log, &mut self.step);
            self.turn.yield_at_least_until(deadline);
            return;
        }
        if self.log.is_executor() {
            self.turn.promise_until(self.step.now + YIELD_US);
        }
        let version = self.log.state().version();
        self.step.answer(ticket, KernelReply::Scrubbed { version });
    }

    /// Answers the replicas that wait for a pass.
    pub(in crate::core) fn settle_passes(&mut self) {
        let cell = self.turn.arrival();
        if self.process.holds_stale(&self.log) && self.passes.are_made(cell) {
            // The session stays, because a move would lose the values that the pass could not capture.
            self.passes.come_too_early(&mut self.step);
            self.turn.stop_yielding();
        }
        if self.passes.settle(cell, &self.log, &mut self.step) {
            self.turn.promise_until(self.step.now + YIELD_US);
        }
    }

    /// While a cell stands in line its process has time for a full pass.
    pub(super) fn pass_early(&mut self) {
        self.passes.pass_early(&self.process, &self.log, &mut self.step);
    }

    /// Another session needs GPUs that this replica's process has used. Copies of the session's memory go at once; a process that has more
    /// there is suspended or replaced.
    pub(in crate::core) fn gpus_wanted(&mut self) {
        if self.gpus.work_covers_process() {
            // The news is older than the lease.
            return;
        }
        let may_leave = match self.turn.phase() {
            None | Some(Phase::AwaitingGpus) => true,
            Some(Phase::Running { .. }) => self.gpus.lease().is_none(),
            // It is about to start in the process as it is now, or is being stored.
            Some(_) => false,
        };
        match self
            .residue
            .is_wanted(&self.process, may_leave, self.stake(), self.step.now)
        {
            Wanted::Nothing => self.end_blocking_cell(),
            Wanted::Lease(gpus) => self.gpus.work.set_memory(Some(gpus)),
            Wanted::Copies => self.step.push(Action::Child(ChildCommand::Vacate)),
            Wanted::Process => self.step.push(Action::Child(ChildCommand::Suspend)),
        }
    }

    /// A cell without GPUs must not keep other sessions for hours from the GPUs that its process has memory on.
    fn end_blocking_cell(&mut self) {
        if !self.turn.is_running() || self.gpus.lease().is_some() {
            return;
        }
        match self.residue.press(&self.process, self.step.now) {
            Some(Pressure::Warn(words)) => self.tell(&words),
            Some(Pressure::Interrupt) => self.step.push(Action::Child(ChildCommand::Interrupt)),
            Some(Pressure::End) => self.end_child(&format!(
                "{}: it kept GPUs from other sessions and ignored an interrupt",
                ErrorCode::GpuMemoryLeft
            )),
            None => {}
        }
    }

    /// The driver has suspended or resumed the process, or could not.
    pub(in crate::core) fn note_suspension(&mut self, result: Suspension) {
        let runs = self.turn.is_running();
        if let Some(text) = self.residue.note_suspension(result, runs, self.stake(), &self.process) {
            self.clients.warn(None, &text, &mut self.step);
        }
    }

    /// Replaces a process that keeps others from GPUs, or that CUDA keeps from those of the cell at hand. That happens while no code of a
    /// cell runs: a full pass first, which finds what captures missed.
    pub(in crate::core) fn replace_child(&mut self) {
        if !self.residue.replaces(&self.process) {
            self.residue.replaced();
            return;
        }
        // What is pinned here would go with the process: it stays until that is gone.
        let is_in_use = !self.turn.leaves_process_alone() || self.log.is_proposing() || self.passes.have_finds();
        if is_in_use || !self.residue.ends_process(facts!(self)) {
            return;
        }
        if self.log.is_executor() {
            let deadline = self.residue.wait_for_pass(self.step.now + pass_takes_us(&self.log));
            self.turn.yield_at_least_until(deadline);
            self.pass_early();
            let has_passed = self.passes.have_passed_early(None);
            // A process that only makes room is better kept for a cell, and others must not wait for its GPUs for ever.
            let is_urgent = self.residue.goes_at_any_price() || self.residue.may_stay() && !self.turn.is_idle();
            let for_check = if is_urgent { 0 } else { check_takes_us(&self.log) };
            if !has_passed && !self.step.reached(deadline + for_check) {
                return;
            }
            self.turn.stop_yielding();
            if !has_passed && self.residue.may_stay() {
                self.residue.replaced();
                return;
            }
        }
        if self.facts().pins_here() {
            self.residue
                .tell_lost_pins(&self.log, &self.members, &mut self.clients, &mut self.step);
        }
        if self.residue.replaced() == After::Rest && self.turn.is_idle() && !self.clients.has_kept() {
            return self.process.rest(&mut self.step);
        }
        self.process.kill(&mut self.step);
        match self.spare.succeed(&mut self.process, &mut self.step) {
            true => self.begin_process(),
            false => self.start_child(),
        }
    }

    /// Brings the process groups that it has yet to get, when no request waits for it.
    pub(in crate::core) fn advance_deferred(&mut self) {
        let is_idle = self.turn.is_idle() && !self.passes.have_finds() && !self.handovers.are_waiting();
        let quiet_since = is_idle.then_some(self.sleep.asked_at());
        let appetite = if self.log.is_executor() {
            Appetite::All
        } else {
            Appetite::Small
        };
        self.process
            .advance_deferred(quiet_since, appetite, &self.log, &mut self.step);
    }

    /// The executor's process reports a change outside the end of a cell. Gives what is to reach the log.
    fn admit_find(&mut self, arrival: Arrival, mut delta: Capture) -> Option<Capture> {
        let record = if let Some(point) = SavePoint::among(&delta.groups) {
            let point = self.saves.begin_save(arrival, point, facts!(self));
            point.map_err(|refused| self.answer_save(refused)).ok()?.group()
        } else if let Some(written) = Written::among(&delta.groups) {
            self.passes.drop_waiting(Written::KEY);
            saves::written(written, &delta, &self.members, &self.turn)?.group()
        } else {
            return Some(delta);
        };
        delta.groups.retain(|group| group.key != record.key);
        delta.groups.push(record);
        Some(delta)
    }

    pub(in crate::core) fn answer_save(&mut self, (need, result): Saved) {
        self.clients.end_progress(&mut self.turn, &mut self.step);
        if let Some(result) = self.after_save(result) {
            self.step.push(Action::Child(ChildCommand::Saved { need, result }));
        }
    }

    /// The session has been idle for long, or the host is short of memory: the process ends, and its state stays in the log.
    pub(in crate::core) fn unload(&mut self) {
        let is_awaited = self.members.is_joining() || self.handovers.are_waiting();
        if self.turn.is_idle() && !self.consoles.runs() && !is_awaited && !self.facts().process_is_kept() {
            self.propose(self.retention.trim_for_sleep(facts!(self), &self.history));
            self.residue.unload(&self.process);
        }
    }
}
