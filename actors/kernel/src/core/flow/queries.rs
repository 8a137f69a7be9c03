//! The shell's questions to the core. None of them changes anything.

use nbos_protocol::internal::{KernelReply, KernelRequest};
use nbos_protocol::{ExecutionState, ReplicaInfo, Role};
use nbos_python::internal::Exit;

use crate::core::event::Arrival;
use crate::core::role::Acting;
use crate::core::sleep::Usage;
use crate::core::turn::Cell;
use crate::core::{Attendance, Clients, Core, Micros, durable, gaps, views};
use crate::state::KernelState;

impl Core {
    /// Whether the shell is to say how far the change at hand has come.
    pub(crate) fn wants_progress(&self) -> bool {
        Clients::is_progress_due(&self.turn, self.step.now)
    }

    /// New chunks stay on this host until their change has its turn, because a later cell may replace them before that.
    pub(crate) fn holds_chunks_back(&self) -> bool {
        durable::replies_early(&[], &self.log, &self.spec)
    }

    /// The process applies a change of the session.
    pub(crate) fn is_loading(&self) -> bool {
        self.process.is_loading()
    }

    /// The process loads a change, and no cell, hand-over or move waits for that.
    pub(crate) fn gives_way(&self) -> bool {
        self.process.is_loading() && !self.awaits_process()
    }

    /// Clients, a hand-over or a move need this replica's process.
    pub(crate) fn awaits_process(&self) -> bool {
        self.acting_here() || self.handovers.are_waiting() || self.members.is_joining()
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

    /// Jupyter's `execution_state` of this replica's kernel.
    pub(crate) fn execution_state(&self) -> ExecutionState {
        if self.restarts.are_waiting() {
            ExecutionState::Restarting
        } else if self.log.state().running().is_some() || self.turn.cell().is_some() || self.consoles.runs() {
            ExecutionState::Busy
        } else if self.process.failure().is_some() {
            ExecutionState::Dead
        } else if self.child_is_current() || self.process.rests() {
            ExecutionState::Idle
        } else {
            ExecutionState::Starting
        }
    }

    pub(crate) fn info(&self) -> ReplicaInfo {
        let role = match (self.members.is_joining(), self.log.is_executor()) {
            (true, _) => Role::Joining,
            (false, true) => Role::Executor,
            (false, false) => Role::Standby,
        };
        ReplicaInfo {
            kernel: self.clients.kernel(),
            host: self.members.host().clone(),
            replica: self.members.me().replica,
            role,
            pid: self.process.pid(),
            applied: self.process.applied(&self.log),
            cells: self.log.state().cells(),
            epoch: self.log.state().epoch(),
            executor: self.members.executor_host(self.log.state()).cloned(),
            state: self.execution_state(),
            last_activity_us: self.clients.last_activity(),
            idle_since_us: self.sleep.idle_since(self.usage(), &self.log, &self.process),
            asleep: self.process.rests(),
            // The shell counts connections.
            connections: 0,
            execution_count: self.log.state().execution_count(),
            pinned: self.log.state().pinned().iter().cloned().map(Into::into).collect(),
            work: self.shown_work(),
            gpus: match (self.gpus.work.gpus(), self.turn.cell()) {
                (Some(gpus), _) => gpus,
                (None, Some(_)) if self.gpus.lease().is_none() => 0,
                _ => self.log.state().running().map_or(0, |running| running.gpus),
            },
            awaited: self.gpus.awaited(),
            // The shell counts bytes.
            replicating: None,
            retired: self.is_retired(),
            // The shell knows the log and the chunks.
            log: 0,
            lacks: 0,
        }
    }

    /// The session or the cell at hand would lose something if the process were replaced.
    pub(crate) fn needs_its_process(&self) -> bool {
        self.facts().process_is_kept() || self.turn.cell().is_some_and(|cell| cell.needs().stays_here())
    }

    /// How the process ends with its session. None if it has nothing to close, or if it could go on using GPUs that others get.
    pub(crate) fn exit(&self) -> Option<Exit> {
        let is_executor = self.log.is_executor() && self.process.is_live() && !self.process.is_loading();
        let exit = match (is_executor, self.readers.have_come) {
            (true, false) => Exit::Whole,
            (true, true) => Exit::KeepingFolders,
            (false, _) => self.process.has_run_cell().then_some(Exit::OfPins)?,
        };
        (!self.gpus.are_held()).then_some(exit)
    }

    /// As [`Self::exit`], if the session goes on without this process.
    pub(crate) fn exit_alone(&self) -> Option<Exit> {
        let has_pins = self.process.is_live() && self.facts().pins_here();
        (has_pins && self.turn.is_idle() && !self.gpus.are_held()).then_some(Exit::OfPins)
    }

    /// The time at which the running cell's processes are to be stopped. None when nothing limits them.
    pub(crate) fn runs_until(&self) -> Option<Micros> {
        (self.turn.is_running() && !self.members.is_alone()).then_some(self.lease.until())
    }

    /// The session as this replica knows it.
    pub(crate) fn state(&self) -> &KernelState {
        self.log.state()
    }

    /// The `msg_id` of the cell at hand.
    pub(crate) fn cell(&self) -> Option<&str> {
        self.turn.cell().map(Cell::msg_id)
    }

    /// User code runs here now.
    pub(crate) fn runs_cell(&self) -> bool {
        self.turn.is_running()
    }

    /// Whether a training waits for this change to be stored.
    pub(crate) fn is_save_point(&self, change: Arrival) -> bool {
        self.saves.is_under_way(change)
    }

    /// When the shell is to send [`Event::Alarm`](crate::core::Event::Alarm). An idle replica has no ticks.
    pub(crate) fn alarm(&self, attendance: Attendance) -> Option<Micros> {
        self.sleep.next_look(attendance, &self.process)
    }

    pub(crate) fn may_hibernate(&self, attendance: Attendance) -> bool {
        let is_quiet = attendance == Attendance::None && self.sleep.is_unrequested(self.step.now);
        let has_work = !self.turn.is_idle() || self.passes.have_finds() || self.restarts.are_waiting();
        let waits = self.step.has_deadline() || self.log.is_proposing() || self.gpus.has_reservation();
        let is_idle = self.sleep.idle_since(self.usage(), &self.log, &self.process).is_some() && !has_work && !waits;
        self.process.rests() && is_quiet && is_idle && self.awaited_chunks().is_empty()
    }

    /// Nothing is lost or held up if the node ends now.
    pub(crate) fn may_stop(&self) -> bool {
        self.stopping.is_done(facts!(self), &self.lease)
    }

    /// No living executor is known, so this replica's log may lack what clients have heard of.
    pub(crate) fn lacks_executor(&self) -> bool {
        self.acting() == Acting::Vacant
    }

    /// Answers a gateway's question.
    pub(crate) fn view(&self, request: &KernelRequest) -> KernelReply {
        if let Acting::There(executor) = self.acting() {
            return KernelReply::Redirect { executor };
        }
        let state = self.log.state();
        let reply = match request {
            KernelRequest::Variables(query) => views::variables(state, query).map(KernelReply::Variables),
            KernelRequest::Gaps { at } => gaps::shown(at.as_deref(), self.facts()).map(KernelReply::Gaps),
            _ => Ok(KernelReply::History(views::points(state))),
        };
        reply.unwrap_or_else(KernelReply::Refused)
    }

    pub(in crate::core) fn usage(&self) -> Usage {
        let is_awaited = self.clients.has_kept() || self.handovers.are_waiting() || self.gpus.has_reservation();
        let has_cells = !self.turn.is_idle() || self.consoles.runs() || self.log.state().running().is_some();
        match is_awaited || has_cells || self.facts().is_at_work() {
            true => Usage::InUse,
            false => Usage::Idle,
        }
    }
}
