//! What the Python process does, and what follows from that for the others.

use std::sync::Arc;

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Refusal, ReplicaReply};
use nbos_python::{Captured, ChildEvent, Group, LeftOnDevice, RawDelta};

use crate::core::process::{After, Found, Pressure, Process, Wanted, delta_of, keys_of, pass_takes_us};
use crate::core::role::YIELD_US;
use crate::core::turn::{Cell, Phase};
use crate::core::{Action, Arrival, ChildCommand, Core, Micros, Suspension, Ticket};
use crate::state::{Applied, Command, Record, SavePoint};

/// A cell that has waited this long for its process to load the session is told so. Large libraries take half of it on a busy machine.
const TELL_LOADING_US: Micros = 20_000_000;

impl Core {
    pub(in crate::core) fn start_child(&mut self) {
        if !self.awaits_origin() && self.process.start(&mut self.step) {
            self.passes.begin_process();
            self.sleep.wake(self.step.now);
        }
    }

    /// Ends the process: what it holds is not the session's state (or the session has none any more).
    pub(in crate::core) fn kill_child(&mut self) {
        self.process.kill(&mut self.step);
    }

    /// The child is up and holds the state of the last cell.
    pub(in crate::core) fn child_is_current(&self) -> bool {
        self.process.is_current(&self.log)
    }

    pub(in crate::core) fn child_event(&mut self, event: ChildEvent) {
        let now = self.step.now;
        match event {
            ChildEvent::Ready { pid } => self.process.came_up(pid),
            ChildEvent::Message { channel, message } => self.pass_on(channel, message, None),
            ChildEvent::Delta(delta) => self.captured(delta),
            ChildEvent::Chunk(chunk) => {
                self.passes.take_chunk(chunk);
                self.keeper.chunk_arrived();
                if let Some(cell) = self.turn.cell_mut() {
                    cell.hear_chunk(now);
                }
            }
            ChildEvent::ChunkWaits(failure) => {
                if let Some(cell) = self.turn.cell_mut() {
                    cell.stall();
                }
                self.keeper.hear_obstacle(&failure);
                self.tell_waiting(&failure);
            }
            ChildEvent::ChunkLost(failure) => self.chunk_lost(failure),
            ChildEvent::Applying { id, left } => self.process.apply_leaves(id, &left, &self.log, now),
            ChildEvent::Applied { id, failed } => {
                self.process.has_applied(id);
                self.tell_not_restored(&failed);
            }
            ChildEvent::Need { id, keys } => self.process.needs(id, keys, &self.log, &mut self.step),
            ChildEvent::Touched { id, names, gpu } => self.touched(id, &names, gpu),
            ChildEvent::Released(released) => self.released(&released),
            ChildEvent::Cuda { shown } => self.residue.cuda_started(&shown, &self.process),
            // The shell has heard it: it tells the host's ledger, or brings files to other hosts.
            ChildEvent::Vacated { .. }
            | ChildEvent::Aside { .. }
            | ChildEvent::Ask { .. }
            | ChildEvent::Files { .. } => {}
            ChildEvent::Exited { why } => self.child_exited(why),
        }
    }

    /// Brings the child to the last committed state, or a step nearer.
    pub(in crate::core) fn sync_child(&mut self) {
        let serves = self.acting_here() && !self.process.rests();
        let wanted = self.process.is_off() && (serves || self.members.is_joining() || self.handovers.are_waiting());
        if wanted || self.process.is_due(self.step.now) {
            self.start_child();
        }
        let can_apply = self.process.is_behind(&self.log) && !self.turn.has_begun() && !self.passes.have_finds();
        let is_needed = serves || !self.turn.is_idle() || self.handovers.are_waiting();
        if can_apply
            && (is_needed || !self.process.gathers(self.step.now))
            && !self.process.catch_up(&self.log, &mut self.step)
        {
            self.kill_child();
            self.start_child();
        }
        self.flush_backlog();
    }

    /// Clients' messages that waited for the process reach it.
    fn flush_backlog(&mut self) {
        if !self.child_is_current() && !self.turn.has_begun() {
            return;
        }
        while let Some((channel, message)) = self.clients.next_kept() {
            // A widget's callback is user code, too.
            self.passes.outdate();
            let message = self.subshells.address(self.process.number(), message);
            Process::send(channel, message, &mut self.step);
        }
    }

    /// The session's state changed by this command.
    pub(in crate::core) fn remember_change(&mut self, command: &Arc<Command>) {
        if !self.is_executor() {
            let groups = delta_of(command).map_or(&[][..], |delta| &delta.groups);
            self.copies.want(groups.iter().flat_map(Group::chunks).copied());
        }
        self.process.remember(command, &self.log, self.step.now);
    }

    pub(in crate::core) fn check_deadlines(&mut self) {
        if let Some(why) = self.process.hangs(self.step.now) {
            self.process.allow_more_time();
            self.end_child(why);
        }
        self.check_cell_deadline();
        self.tell_loading();
    }

    /// Tells the client of a cell that waits for a process to load the session, once for each process.
    fn tell_loading(&mut self) {
        let (now, process) = (self.step.now, self.process.number());
        let waits = |cell: &&mut Cell| {
            matches!(cell.phase(), Phase::Asking { asked: None } | Phase::Ready { .. })
                && now >= cell.phase_since() + TELL_LOADING_US
        };
        if self.is_loading()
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

    /// The process applies a change of the session.
    pub(crate) fn is_loading(&self) -> bool {
        self.process.is_live() && self.process.is_changing()
    }

    /// The process loads a change, and no cell, hand-over or move waits for that.
    pub(crate) fn gives_way(&self) -> bool {
        self.is_loading() && !self.acting_here() && !self.handovers.are_waiting() && !self.members.is_joining()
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
        self.drop_saves();
        self.placing_lost_child();
        self.cell_lost_child();
        self.clients.process_died();
    }

    /// The child reports a change of state.
    fn captured(&mut self, mut delta: RawDelta) {
        self.note_gaps(&mut delta);
        let arrival = self.passes.next_arrival();
        let Captured::Scrub { order } = delta.of else {
            if self.turn.is_running() && self.turn.arrival().is_none() {
                self.passes.cell_reported(&self.process);
            }
            return self.delta_captured(arrival, delta);
        };
        if self.turn.arrival().is_none() && SavePoint::among(&delta.groups).is_none() {
            self.end_progress();
        }
        // A process that was started while the log has yet to take a cell's result lacks that result, and so does all that it finds.
        let process = self.process.number();
        let lacks_cell = |cell: &Cell| cell.has_begun() && !cell.ran_in(process);
        // What a process found on top of an older state would undo what came since.
        let is_behind = !self.process.holds_newest(&self.log) || self.overtakes_process();
        if self.is_executor() && !self.turn.cell().is_some_and(lacks_cell) && !is_behind {
            if let Some(delta) = self.admit_find(arrival, delta) {
                self.passes.found(arrival, delta, &self.process);
            }
        } else if (is_behind || !self.is_executor()) && (self.process.stands_by() || self.process_is_kept()) {
            self.process.stand_by(keys_of(&delta).collect(), &mut self.step);
        } else if !delta.groups.is_empty() || !delta.deleted.is_empty() {
            // Left from when this replica was the executor, or the doing of a thread that a cell started: it is not the session's, and
            // the process will not report it again.
            let why = format!(
                "{}: it changed a state that the session has left behind",
                ErrorCode::DeltaOutdated
            );
            self.step.push(Action::NoteKill { why });
            self.kill_child();
            self.start_child();
        }
        self.passes.answered(order, arrival);
        self.keeper.pass_answered(order);
        self.readers.passed(order, self.passes.next_arrival());
    }

    /// Moves what full passes have found towards the log.
    pub(in crate::core) fn advance_passes(&mut self) {
        if self.is_finishing_early() {
            return;
        }
        let cell = self.turn.arrival();
        if let Some(command) = self.passes.advance(cell, &self.log, &mut self.step) {
            self.propose(command);
        }
    }

    /// The chunks of what a pass found are on a quorum, or could not be stored.
    pub(in crate::core) fn find_stored(&mut self, change: Arrival, result: Result<(), Refusal>) {
        if let Err(failure) = self.passes.stored(change, result)
            && !self.save_failed(change, &failure)
        {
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
            Found::IsVoid => self.kill_child(),
            Found::IsGone => {}
        }
    }

    /// Finds that are not committed are void with the executor's role; a child that holds one must not go on as if they were the session's.
    pub(in crate::core) fn drop_finds(&mut self) {
        // The successor tells the user that postponed changes are lost, so they must not come back with a process that stays.
        let had_stale = self.holds_stale();
        let has_lost_cells = self.passes.have_postponed() || had_stale;
        self.forget_gaps();
        let again = self.passes.drop_finds(&self.process, &mut self.step);
        if self.process_is_kept() && !has_lost_cells {
            self.process.stand_by(again, &mut self.step);
        } else if had_stale || !again.is_empty() {
            self.kill_child();
        }
    }

    /// What a pass found cannot be stored, and the process holds it.
    fn find_lost(&mut self, failure: &Refusal) {
        let text = format!(
            "[NB0410] a change that was found after the last cell could not be stored and is lost: {failure}\n"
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
    fn chunk_lost(&mut self, failure: Refusal) {
        match self.turn.cell_mut().filter(|cell| cell.is_running()) {
            Some(cell) => {
                cell.fail_to_store(failure);
                self.end_child("what it captured could not be stored");
            }
            None => self.find_lost(&failure),
        }
    }

    /// Another replica is to become the executor: a full pass first, and no new cell meanwhile.
    pub(in crate::core) fn pass_for(&mut self, ticket: Ticket) {
        if self.delays_move() {
            return self.step.answer(ticket, ReplicaReply::Busy);
        }
        if self.is_executor() && matches!(self.turn.phase(), Some(Phase::Starting | Phase::Ready { .. })) {
            // A pass would come before this cell, and miss what it changes. The other replica asks again.
            self.turn.yield_at_least_until(self.step.now + YIELD_US);
            return self.step.answer(ticket, ReplicaReply::Busy);
        }
        // A process that is still loading the session has run nothing since, so it holds nothing that the log does not have.
        let holds_more = self.is_executor() && self.process.holds_newest(&self.log);
        let passed = self.passes.have_passed_early(self.turn.arrival()) && !self.holds_stale();
        if holds_more && !passed {
            let deadline = self.passes.wait_for(ticket, &self.log, &mut self.step);
            self.turn.yield_at_least_until(deadline);
            return;
        }
        if self.is_executor() {
            self.turn.promise_until(self.step.now + YIELD_US);
        }
        let version = self.log.state().version();
        self.step.answer(ticket, ReplicaReply::Scrubbed { version });
    }

    /// Answers the replicas that wait for a pass.
    pub(in crate::core) fn settle_passes(&mut self) {
        let cell = self.turn.arrival();
        if self.holds_stale() && self.passes.are_made(cell) {
            // The session stays, because a move would lose the values that the pass could not capture.
            self.passes.come_too_early(&mut self.step);
            self.turn.stop_yielding();
        }
        if self.passes.settle(cell, &self.log, &mut self.step) {
            self.turn.promise_until(self.step.now + YIELD_US);
        }
    }

    /// While a cell stands in line its process has time for a full pass.
    pub(in crate::core) fn pass_early(&mut self) {
        self.passes.pass_early(&self.process, &self.log, &mut self.step);
    }

    /// The running cell's process says what it could not take off its GPUs.
    pub(in crate::core) fn left_behind(&mut self, left: &[LeftOnDevice]) {
        let pins = self.process_is_kept();
        if let Some(words) = self.residue.remains(left, pins, &self.process) {
            self.tell(&words);
        }
    }

    /// Another session needs GPUs that this replica's process has used. Copies of the session's memory go at once; a process that has more
    /// there is suspended or replaced.
    pub(in crate::core) fn gpus_wanted(&mut self) {
        let may_leave = match self.turn.phase() {
            None | Some(Phase::AwaitingGpus) => true,
            Some(Phase::Running { .. }) => self.gpus.lease().is_none(),
            // It is about to start in the process as it is now, or is being stored.
            Some(_) => false,
        };
        match self.residue.is_wanted(&self.process, may_leave, self.step.now) {
            Wanted::Nothing => self.end_blocking_cell(),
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
            Some(Pressure::End) => self.end_child("NB0420: it kept GPUs from other sessions and ignored an interrupt"),
            None => {}
        }
    }

    /// The driver has suspended or resumed the process, or could not.
    pub(in crate::core) fn note_suspension(&mut self, result: Suspension) {
        let runs = self.turn.is_running();
        if let Some(text) = self.residue.note_suspension(result, runs, &self.process) {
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
        if is_in_use || !self.child_is_to_go() {
            return;
        }
        if self.is_executor() {
            let deadline = self.residue.wait_for_pass(self.step.now + pass_takes_us(&self.log));
            self.turn.yield_at_least_until(deadline);
            self.pass_early();
            let has_passed = self.passes.have_passed_early(None);
            if !has_passed && self.step.now < deadline {
                return;
            }
            self.turn.stop_yielding();
            if !has_passed && self.residue.may_stay() {
                self.residue.replaced();
                return;
            }
        }
        if self.pins_here() {
            self.tell_lost_pins();
        }
        if self.residue.replaced() == After::Rest && self.turn.is_idle() && !self.clients.has_kept() {
            return self.process.rest(&mut self.step);
        }
        self.kill_child();
        self.start_child();
    }

    /// The process runs no other cell.
    pub(in crate::core) fn child_is_to_go(&self) -> bool {
        self.residue.replaces(&self.process) && (self.residue.goes_at_any_price() || !self.process_is_kept())
    }

    /// The variables that could not leave the process go with it.
    fn tell_lost_pins(&mut self) {
        let here = self.members.host().as_str();
        let pinned = self.log.state().pinned().iter();
        let pinned = pinned.filter(|pinned| pinned.keeps_process_on(here));
        let names: Vec<&str> = pinned.map(|pinned| pinned.name.as_str()).collect();
        let text = format!(
            "[NB0420] others need GPUs that this session has kept from them: it goes on in another process, without {}\n",
            names.join(", ")
        );
        self.clients.warn(None, &text, &mut self.step);
    }

    pub(in crate::core) fn pins_here(&self) -> bool {
        let here = self.members.host().as_str();
        let mut pinned = self.log.state().pinned().iter();
        pinned.any(|pinned| pinned.keeps_process_on(here))
    }

    /// Brings the process groups that it has yet to get, when no request waits for it.
    pub(in crate::core) fn advance_deferred(&mut self) {
        let is_idle = self.turn.is_idle() && !self.passes.have_finds() && !self.handovers.are_waiting();
        let quiet_since = is_idle.then_some(self.asked_at);
        self.process.advance_deferred(quiet_since, &self.log, &mut self.step);
    }

    /// Chunks of the session that this host is not known to have.
    pub(crate) fn awaited_chunks(&self) -> Vec<nbos_objects::BlobId> {
        self.copies.awaited(&self.log)
    }

    /// Chunks that no committed state refers to yet, for the garbage collection.
    pub(crate) fn arriving(&self) -> impl Iterator<Item = &nbos_objects::BlobId> {
        self.passes.arriving()
    }

    /// Whether this change is still on its way to the log.
    pub(crate) fn is_pending(&self, change: crate::core::Arrival) -> bool {
        self.turn.arrival() == Some(change) || self.passes.find(change).is_some()
    }
}
