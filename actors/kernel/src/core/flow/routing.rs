//! On which host a cell runs. A cell that touches what is pinned elsewhere goes there: the replica at home becomes the executor and runs
//! it. The same question to the Python process says whether a cell can use a GPU at all: a cell that cannot gets none, unless it asks for
//! some itself. A cell goes to another host as well when that host has its GPUs.

use nbos_gpu::LeaseId;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{GpuRequest, KernelReply, KernelRequest, Pin};
use nbos_protocol::{Channel, LentCell, RequestMeta};
use nbos_python::GpuUse;

use crate::core::gpus::{Lost, NOT_READY, Needs, Outcome, Preference, code_of, for_python};
use crate::core::subshell_cells::GpuAccess;
use crate::core::turn::{Cell, Phase, Queued};
use crate::core::{Action, Core, Micros, Ticket, background, saves};

/// A child answers at any time, even while it runs a cell. The cell does not wait longer for a child that does not.
const TOUCH_DEADLINE_US: Micros = 2_000_000;

/// Above what a hand-over itself may take.
const MOVE_DEADLINE_US: Micros = 35_000_000;

impl Core {
    /// The next cell came to the front: where it must run is asked first, if it can matter.
    pub(super) fn place_cell(&mut self, mut cell: Cell) {
        let is_home = |pinned: &Pin| pinned.home == self.members.host().as_str();
        let code_matters = match cell.needs().gpus() {
            0 => self.access() == GpuAccess::Unleased,
            _ if self.must_load() || self.process.missing_bytes() > 0 => true,
            _ => cell.needs().are_in_doubt() || self.log.state().pinned().iter().any(is_home),
        };
        if code_matters || self.may_belong_elsewhere(&cell) {
            cell.enter(Phase::Asking { asked: None }, self.step.now);
            self.turn.begin(cell);
        } else {
            self.begin_cell(cell);
        }
    }

    /// Moves on the question where the cell at hand runs.
    pub(super) fn advance_placing(&mut self) {
        let Some(cell) = self.turn.cell() else {
            return;
        };
        let is_replaced = self.residue.ends_process(self.facts());
        let mut has_waited = |time: Micros| self.step.reached(cell.phase_since() + time + 1);
        match cell.phase() {
            Phase::Asking { asked: None } if is_replaced => {}
            Phase::Asking { asked: None } if self.process.is_current(&self.log) && self.process.hurries() => {
                if !self.passes.have_finds() {
                    self.process.fill_urgent(&self.log, &mut self.step);
                }
            }
            Phase::Asking { asked: None } if self.process.is_current(&self.log) => {
                let code = code_of(&for_python(cell.message())).unwrap_or_default();
                let pinned = self.log.state().pinned().iter();
                let mut of: Vec<String> = pinned.map(|pinned| pinned.name.clone()).collect();
                if cell.needs().gpus() > 0 {
                    of.extend(self.process.missing_names(&self.log));
                }
                let asked = Some(self.process.ask_touches(code, of, &mut self.step));
                self.turn.enter(Phase::Asking { asked }, self.step.now);
            }
            Phase::Asking { asked: None } if self.process.failure().is_some() => self.run_here(),
            Phase::Asking { asked: Some(_) } if has_waited(TOUCH_DEADLINE_US) => self.run_here(),
            // Should it have started there, the log does not take a second start.
            Phase::Moving { to, .. } if !self.members.is_up(to) || has_waited(MOVE_DEADLINE_US) => self.run_here(),
            Phase::Asking { .. }
            | Phase::Moving { .. }
            | Phase::AwaitingGpus
            | Phase::Starting
            | Phase::Ready { .. }
            | Phase::Running { .. }
            | Phase::Storing { .. }
            | Phase::Committing { .. } => {}
        }
    }

    /// The process has said what the cell at hand touches.
    pub(super) fn touched(&mut self, id: u64, names: &[String], gpu: GpuUse) {
        let is_asked = |cell: &&mut Cell| *cell.phase() == Phase::Asking { asked: Some(id) };
        let Some(cell) = self.turn.cell_mut().filter(is_asked) else {
            return;
        };
        cell.needs_mut().learn(gpu);
        let (here, mut pinned) = (self.members.host().as_str(), self.log.state().pinned().iter());
        if pinned.any(|pinned| pinned.home == here && names.contains(&pinned.name)) {
            cell.needs_mut().stay_here();
        }
        let (msg_id, has_gpus) = (cell.msg_id().to_owned(), cell.needs().gpus() > 0);
        match self
            .may_be_sent_on(&msg_id)
            .then(|| background::home_of(names, &self.log, &self.members))
            .flatten()
        {
            Some(to) => {
                self.step.push(Action::AskMove {
                    host: to.clone(),
                    msg_id,
                    lent: None,
                });
                self.turn.enter(Phase::Moving { to, lent: false }, self.step.now);
            }
            // The variables that arrive may lead to others, so the process is asked again.
            None if has_gpus && self.process.hurry(names, &self.log) => {
                self.tell_busy();
                self.turn.enter(Phase::Asking { asked: None }, self.step.now);
            }
            None => self.run_here(),
        }
    }

    /// The other replica has become the executor for the cell at hand, or will not.
    pub(in crate::core) fn moved(&mut self, msg_id: &str, done: bool, ended: bool) {
        let cell = self.turn.cell().filter(|cell| cell.msg_id() == msg_id);
        let Some(Phase::Moving { to, .. }) = cell.map(Cell::phase) else {
            return;
        };
        // Done means that the log has another executor, which this replica is about to read; it sends the cell there then.
        if !done {
            self.homes.set_lost(ended.then(|| to.clone()));
            self.run_here();
        }
    }

    /// The cell waits here for a new executor, which it is sent to at once rather than when its gateway finds out.
    pub(super) fn forward(&mut self, cell: &Cell) {
        let Some(host) = self.members.executor_host(self.log.state()) else {
            return;
        };
        let interrupt = cell.is_interrupted().then_some(KernelRequest::Interrupt);
        let submits = cell.origins().iter().map(|origin| KernelRequest::Submit {
            origin: origin.clone(),
            channel: Channel::Shell,
            fields: cell.message().header_fields().unwrap_or_default(),
            message: cell.message().clone(),
        });
        for request in interrupt.into_iter().chain(submits).map(Box::new) {
            let host = host.clone();
            self.step.push(Action::Forward { host, request });
        }
    }

    /// The cell has no home elsewhere that lives and takes it: it runs here, and a placeholder that it touches says what to do.
    pub(super) fn run_here(&mut self) {
        if self.turn.cell().is_some_and(Cell::is_interrupted) {
            return self.refuse_cell("KeyboardInterrupt", "interrupted before the code ran");
        }
        if let Some(cell) = self.turn.take() {
            self.begin_cell(cell);
        }
    }

    /// A cell is sent on once: the executor that was made for it keeps it, whatever its child says.
    fn may_be_sent_on(&self, msg_id: &str) -> bool {
        self.log.is_executor() && self.log.state().routed() != Some(msg_id)
    }

    fn may_belong_elsewhere(&self, cell: &Cell) -> bool {
        let mut pinned = self.log.state().pinned().iter();
        self.may_be_sent_on(cell.msg_id()) && pinned.any(|pinned| self.members.live_home(&pinned.home).is_some())
    }

    /// The cell at hand moves on in its search for GPUs.
    pub(super) fn advance_gpus(&mut self) {
        if !self.gpus.is_searching() {
            return;
        }
        if self.gpus.unpark() {
            self.find_gpus();
        }
        let joined = self.turn.cell_mut().and_then(|cell| {
            let since = cell.phase_since();
            self.gpus.advance_parked(cell.needs_mut(), since, &mut self.step)
        });
        self.gpus_found(joined);
        if self.gpus.is_parked() {
            self.tell_busy();
        }
        let neighbours = self.members.neighbours();
        let outcome = self.gpus.advance(&neighbours, &mut self.step);
        self.gpus_found(outcome);
        if self.gpus.is_queued() {
            self.tell_busy();
            self.pass_early();
        }
        if let Some(mut words) = self.gpus.limit_words(self.step.now) {
            words.extend(self.explain_wait());
            self.tell(&words);
        }
    }

    /// The search for the cell's GPUs came to something.
    pub(in crate::core) fn gpus_found(&mut self, outcome: Option<Outcome>) {
        match outcome {
            None => {}
            Some(Outcome::Granted) => self.gpus_granted(),
            Some(Outcome::RunAt(host)) => self.hand_to(host),
            Some(Outcome::Refused(why)) => self.refuse_cell("NoGpus", &why),
        }
    }

    /// Asks the replica on the host that has the cell's GPUs to become the executor, and gives it the cell.
    fn hand_to(&mut self, host: NodeName) {
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        let lent = LentCell {
            message: cell.message().clone(),
            origins: cell.origins().to_vec(),
            gpus: cell.needs().gpus(),
        };
        self.step.push(Action::AskMove {
            host: host.clone(),
            msg_id: cell.msg_id().to_owned(),
            lent: Some(Box::new(lent)),
        });
        cell.enter(Phase::Moving { to: host, lent: true }, self.step.now);
    }

    /// The ledger has ended a lease: the cell that it was for does not go on.
    pub(in crate::core) fn lease_lost(&mut self, lease: LeaseId, why: String) {
        match self.gpus.lease_lost(lease, why.clone()) {
            Lost::Work => self.work_lost_lease(&why),
            Lost::Own => self.fence(),
            Lost::Claimed => self.handovers.drop_cell(),
            Lost::Neither => {}
        }
    }

    /// The executor's host has no room for a cell: this one may have.
    pub(in crate::core) fn reserve(&mut self, ticket: Ticket, request: GpuRequest) {
        let refusal = if self.log.is_executor() || self.turn.cell().is_some() || self.gpus.has_claimed() {
            Some("this replica is the executor, or about to be".to_owned())
        } else if self.gpus.work.is_active() {
            Some("work of this session holds or awaits GPUs here".to_owned())
        } else if self.gpus.is_cancelled(request.id) || request.id.epoch < self.log.state().epoch() {
            Some("that is over".to_owned())
        } else if self.members.is_leaving() || self.members.is_joining() || self.stopping.is_planned() {
            Some("this replica is on its way to or from its host".to_owned())
        } else {
            self.process
                .failure()
                .map(|why| format!("the Python process cannot be started: {why}"))
        };
        if let Some(message) = refusal {
            self.gpus.cancel(&mut self.step);
            return self.step.answer(ticket, KernelReply::Refused(NOT_READY.error(message)));
        }
        self.sleep.note_asked(self.step.now);
        // This replica may run the kernel's next cell, which needs a process.
        self.start_child();
        self.gpus.reserve(ticket, request, &mut self.step);
    }

    /// The executor that asked for GPUs here is gone.
    pub(in crate::core) fn cancel_orphaned_reservation(&mut self) {
        let executor = self.members.executor_host(self.log.state());
        if !executor.is_some_and(|host| self.members.is_up(host)) {
            self.gpus.cancel(&mut self.step);
        }
    }

    /// A cell of this replica's own comes first: GPUs of a cell that was handed over go back, so that it may have them.
    pub(super) fn return_claimed(&mut self) {
        self.gpus.release_claimed(&mut self.step);
        self.handovers.drop_cell();
    }

    /// Starts the cell that was handed to this replica, which makes it the executor.
    pub(super) fn start_claimed(&mut self, msg_id: String, lent: LentCell) {
        let mut queued = Queued {
            msg_id,
            meta: RequestMeta::of(&lent.message),
            message: lent.message,
            origins: lent.origins,
            since: self.step.now,
        };
        // The cell may have run and been suspended since it was handed over. Only a cell that can go on is suspended.
        let _ = saves::resume(&mut queued, &self.log);
        // Its clients have heard that it is busy, from the executor in whose lines it stood.
        self.clients.heard_busy(&queued.msg_id);
        let needs = Needs::lent(
            &queued.message,
            &queued.meta,
            lent.gpus,
            Preference::of(self.log.state()),
        );
        self.turn.begin(Cell::new(queued, needs, self.step.now));
        self.gpus.start_claimed();
        self.propose_start();
    }

    pub(in crate::core) fn access(&self) -> GpuAccess {
        // A cell goes on after a prompt under the lease of the work.
        let of_work = self
            .gpus
            .work
            .lease()
            .filter(|_| self.turn.cell().is_some_and(|cell| self.tenure.has_yielded(cell)));
        match (self.gpus.lease().or(of_work), self.residue.cuda_gpus(&self.process)) {
            (None, Some(_)) => GpuAccess::Unleased,
            _ => GpuAccess::Leased,
        }
    }
}
