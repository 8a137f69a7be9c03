//! What a replica does about everything that happens to it: a pure state machine.
//!
//! [`Core::step`] takes one [`Event`] with the time it happened at and returns the [`Action`]s to perform. It knows nothing of
//! tokio, sockets or clocks, so that thousands of schedules of three replicas sharing one log run in a second.
//!
//! Each part of the core owns its state, and the others read it through its methods:
//!
//! - [`Log`]: the session as the log has it, and what this replica proposes;
//! - [`Members`], [`Handovers`], [`Restarts`], [`Leadership`]: which replica runs cells, who wants that changed, and who leads the log;
//! - [`Process`], [`Passes`], [`Residue`], [`Subshells`]: the Python child, what full passes find in it, what it leaves on GPUs, and where it
//!   answers beside its cells;
//! - [`Gpus`]: what the cell at hand needs, holds or waits for, and what this host keeps for another replica's cell;
//! - [`Turn`]: the cell at hand and the queue behind it; [`SubshellCells`]: the cells of subshell consoles that pass this queue;
//! - [`Failures`], [`GapWatch`]: the cells that stop those behind them, and who hears what the state lacks;
//! - [`Saves`], [`Resuming`]: what the running cell commits on its way, and a cut cell that goes on from there;
//! - [`OwnPermit`], [`Vigil`], [`Stopping`]: how long a cell may run here, how long its executor is waited for, and a planned stop;
//! - [`Copies`]: the chunks of the session that this host has yet to get; [`Sleep`]: since when the session is idle;
//! - [`Keeper`]: the bounds of the session's history, and the cells such as `%undo` that run no code;
//! - [`Readers`], [`Seeding`]: the session on its way into another kernel, and another session on its way into this one;
//! - [`Clients`]: who asked what, and what clients are told.
//!
//! Decisions that concern several of them are in [`flow`]. [`Core::advance`] says in which order facts travel.

mod action;
mod clients;
mod copies;
mod durable;
mod event;
mod flow;
mod gaps;
mod gpus;
mod history;
#[cfg(test)]
mod invariants;
mod log;
mod permit;
mod process;
mod readers;
mod resume;
mod role;
mod saves;
mod seeding;
mod sleep;
mod step;
mod stopping;
mod subshell_cells;
mod turn;
mod views;
mod vigil;

use std::sync::Arc;
use std::time::Duration;

use nbos_mesh::{NodeName, Timing};
use nbos_protocol::{Channel, KernelId, KernelSpec, Membership, Refusal};

use crate::state::{Applied, Command, Executor, KernelState};
use clients::Clients;
use copies::Copies;
use gaps::GapWatch;
use gpus::Gpus;
use history::Keeper;
use log::{Change, Log};
use permit::OwnPermit;
use process::{Passes, Process, Residue, Subshells};
use readers::Readers;
use resume::Resuming;
use role::{Handovers, Leadership, Members, Restarts};
use saves::Saves;
use seeding::Seeding;
use sleep::Sleep;
use step::Step;
use stopping::Stopping;
use subshell_cells::SubshellCells;
use turn::{Failures, Turn};
use vigil::Vigil;

pub(crate) use action::{Action, ChildCommand, ProposalId, Recipients};
pub(crate) use durable::Durable;
pub(crate) use event::{Arrival, Event, Liveness, Suspension, Ticket};
pub(crate) use gpus::PREFERENCE_KEY;
pub use history::HistoryBounds;
pub(crate) use process::GpuResiduePolicy;
pub(crate) use saves::AfterSave;
pub(crate) use seeding::Seed;
pub(crate) use sleep::Attendance;
pub use stopping::PlannedStop;

/// Unix time in microseconds.
pub(crate) type Micros = u64;

fn micros(time: Duration) -> Micros {
    // A year is longer than any wait, and keeps sums of times far from overflowing.
    const LONGEST: Duration = Duration::from_secs(365 * 86_400);
    Micros::try_from(time.min(LONGEST).as_micros()).unwrap_or(Micros::MAX)
}

/// A busy replica ticks some twenty times a second: after a longer pause this host itself stood still.
const STANDSTILL_US: Micros = 1_000_000;

/// What the core needs of the `[kernel]` table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// Groups with more stored bytes go to a child when a cell needs them, or when it has nothing to do.
    pub defer_above: u64,
    /// A cell waits this long for GPUs.
    pub gpu_wait: Micros,
    pub residue: GpuResiduePolicy,
    /// The permits of cells, and when a successor may begin.
    pub timing: Timing,
    /// An idle session sleeps after this time.
    pub sleep_after: Option<Duration>,
    pub history: HistoryBounds,
    /// The most bytes that the session's owner may store.
    pub quota: Option<u64>,
}

pub(crate) struct Core {
    kernel: KernelId,
    spec: KernelSpec,
    timing: Timing,
    log: Log,
    copies: Copies,
    members: Members,
    handovers: Handovers,
    restarts: Restarts,
    leadership: Leadership,
    process: Process,
    passes: Passes,
    saves: Saves,
    resuming: Resuming,
    residue: Residue,
    subshells: Subshells,
    gpus: Gpus,
    turn: Turn,
    failures: Failures,
    gaps: GapWatch,
    permit: OwnPermit,
    vigil: Vigil,
    stopping: Option<Stopping>,
    subshell_cells: SubshellCells,
    clients: Clients,
    sleep: Sleep,
    keeper: Keeper,
    readers: Readers,
    seeding: Option<Seeding>,
    /// The executor in whose process something was at work when the session moved on, unless that ended the process.
    predecessor: Option<Executor>,
    /// A host whose process has ended, with variables of the cell at hand.
    lost_home: Option<NodeName>,
    /// When this replica last saw the executor change.
    executor_since: Micros,
    /// When anything was last asked of this replica, or its role changed.
    asked_at: Micros,
    ticked: Micros,
    step: Step,
}

impl Core {
    pub(crate) fn new(
        kernel: KernelId,
        me: Executor,
        host: NodeName,
        spec: KernelSpec,
        membership: Membership,
        settings: Settings,
    ) -> Self {
        Self {
            gpus: Gpus::new(host.clone(), settings.gpu_wait),
            kernel,
            spec,
            timing: settings.timing,
            log: Log::new(me),
            copies: Copies::default(),
            handovers: Handovers::default(),
            restarts: Restarts::default(),
            leadership: Leadership::default(),
            process: Process::new(settings.defer_above),
            passes: Passes::new(host.clone()),
            saves: Saves::default(),
            resuming: Resuming::default(),
            members: Members::new(me, host, membership),
            residue: Residue::new(settings.residue),
            subshells: Subshells::default(),
            turn: Turn::default(),
            failures: Failures::default(),
            gaps: GapWatch::default(),
            permit: OwnPermit::default(),
            vigil: Vigil::default(),
            stopping: None,
            subshell_cells: SubshellCells::default(),
            clients: Clients::new(kernel, me.replica),
            sleep: Sleep::new(settings.sleep_after.map(micros)),
            keeper: Keeper::new(settings.history, settings.quota),
            readers: Readers::default(),
            seeding: None,
            predecessor: None,
            lost_home: None,
            executor_since: 0,
            asked_at: 0,
            ticked: 0,
            step: Step::default(),
        }
    }

    /// Takes one event and says what to do about it.
    pub(crate) fn step(&mut self, now: Micros, event: Event) -> Vec<Action> {
        self.step.begin(now);
        self.note_use();
        if matches!(event, Event::Request { .. } | Event::Reserve { .. }) {
            self.sleep.note_request(self.step.now);
        }
        match event {
            Event::Restored(state) => self.restored(*state),
            Event::Applied(command) => self.applied(&command),
            Event::ProposalFailed(id) => self.log.proposal_failed(id, self.step.now),
            Event::Members(membership) => self.set_membership(membership),
            Event::Peers(liveness) => {
                self.members.set_liveness(liveness);
                self.cancel_orphaned_reservation();
            }
            Event::Request { ticket, request } => self.request(ticket, request),
            Event::Reserve { ticket, room, kind } => self.reserve(ticket, room, kind),
            Event::Read { ticket, at } => self.read(ticket, at.as_deref()),
            Event::Seed { ticket, seed } => self.seed(ticket, *seed),
            Event::Gathered(result) => self.gathered(result),
            Event::Child(event) => self.child_event(event),
            Event::Reply(reply, meta) => self.pass_on(Channel::Shell, reply, Some(*meta)),
            Event::Stored { change, result } => self.stored(change, result),
            Event::StoreWaits { change, failure } => self.store_waits(change, &failure),
            Event::Copied(progress) => self.show_progress(progress),
            Event::Fetched { key, result } => {
                self.keeper.fetched(&key, &result, self.step.now);
                self.process.fetched(&key, result, self.step.now);
            }
            Event::Pulled { missing } => self.copies.pulled(missing),
            Event::Progress => self.process.progresses(self.step.now),
            Event::Scrubbed { asked, version } => self.handovers.pass_answered(asked, version, self.step.now),
            Event::Moved { msg_id, done, ended } => self.moved(&msg_id, done, ended),
            Event::Leased { msg_id, result } => self.leased(&msg_id, result),
            Event::ForeignGpus => self.residue.cannot_follow(&self.process),
            Event::GpusWanted => self.gpus_wanted(),
            Event::Suspension(aside) => self.note_suspension(aside),
            Event::Unload => self.unload(),
            Event::Visited => self.note_visit(),
            Event::ShortOfRoom => self.keeper.lacks_room(),
            Event::Slept { since, cells } => self.slept(since, cells),
            Event::Alarm(attendance) => self.offer_hibernation(attendance),
            Event::Warning(text) => self.tell(&text),
            Event::LeaseLost { lease, why } => self.lease_lost(lease, why),
            Event::Reserved { election, host, result } => self.reservation_answered(election, host, result),
            Event::Place { election, host, place } => self.gpus.placed(election, host, place),
            Event::Stop(plan) => self.plan_stop(plan),
            Event::HandoverFailed(host) => self.successor_refused(host),
            Event::Tick => self.tick(),
        }
        self.advance();
        #[cfg(test)]
        self.check_invariants();
        self.step.end()
    }

    /// The session as this replica knows it.
    pub(crate) fn state(&self) -> &KernelState {
        self.log.state()
    }

    /// The `msg_id` of the cell at hand.
    pub(crate) fn cell(&self) -> Option<&str> {
        self.turn.cell().map(turn::Cell::msg_id)
    }

    /// User code runs here now.
    pub(crate) fn runs_cell(&self) -> bool {
        self.turn.is_running()
    }

    /// Whether a tick is worth while soon: something waits for time to pass.
    pub(crate) fn is_busy(&self) -> bool {
        !self.turn.is_idle()
            || self.log.is_proposing()
            || self.awaits_executor()
            || self.resumes_unasked() && self.acting() == role::Acting::Vacant
            || self.handovers.are_waiting()
            || self.passes.have_finds()
            || self.passes.are_awaited()
            || self.readers.are_waiting()
            || self.seeding.is_some()
            || self.restarts.are_waiting()
            || self.keeper.owes_reply()
            || self.subshell_cells.owe_replies()
            || self.gpus.has_reservation()
            || self.residue.awaits_pass()
            || self.process.is_changing()
            || self.process.is_behind(&self.log)
            || self.process.deferred_is_due(&self.log)
    }

    /// Moves on whatever can move. Every event ends here, so no event needs to know what waits for it. Facts travel in this order:
    fn advance(&mut self) {
        // One command is on its way to the log at a time, and most of what follows waits while one is.
        self.log.advance(&mut self.step);
        // Requests that belong to another replica are dropped before they could make this one take over.
        self.drop_what_belongs_elsewhere();
        self.advance_seeding();
        // All that follows depends on who the executor is.
        self.keep_vigil();
        self.take_over_if_needed();
        // A cell that goes on from its save point comes before all that wait.
        self.advance_resume();
        self.advance_sleep();
        // A process that is to go is replaced before it gets more of the session, or another cell.
        self.replace_child();
        // A cell runs only in a process that holds the last committed state.
        self.sync_child();
        // What a full pass found before a cell ended reaches the log before that cell's result.
        self.advance_passes();
        self.advance_saves();
        // Points make room before the next cell starts, and a checkout is answered before it.
        self.advance_trims();
        self.advance_owed_reply();
        // A console's cell follows its console's running cell before it could get a turn, and passes a cell that has just begun.
        self.advance_subshell_cells();
        self.advance_cell();
        self.advance_subshell_cells();
        // A cell that has ended by now needs neither a permit nor an interrupt.
        self.advance_permit();
        self.advance_stop();
        // The process gets what was left for later only when no cell needs it.
        self.advance_deferred();
        self.copies.advance(&self.log, &mut self.step);
        // Another replica that waits for a pass hears of it when all that the pass found is in the log.
        self.settle_passes();
        self.advance_readers();
        if self.turn.cell().is_none() && !self.passes.have_finds() {
            self.passes.forget_chunks();
        }
        // This replica takes the role over only when nothing of its own is on the way any more.
        self.advance_handovers();
        self.advance_restarts();
        // The log follows the executor, so that the next cell's commits are short.
        self.leadership.follow(&self.members, &self.log, &mut self.step);
        // Clients hear last that a process is replaced: why it ended comes before.
        self.tell_recovery();
        self.report_sleep();
        self.show_waking();
    }

    fn applied(&mut self, command: &Arc<Command>) {
        let generation = self.log.state().generation();
        let (executor, epoch, version) = (
            self.log.state().executor(),
            self.log.state().epoch(),
            self.log.state().version(),
        );
        let Change { applied, is_ours } = self.log.apply(command);
        self.clients.set_generation(self.log.state().generation());
        if self.log.state().generation() != generation {
            self.session_restarted();
        } else if self.log.state().version() != version {
            self.follow_checkout(command);
            self.remember_change(command);
        }
        if self.is_executor() && self.log.state().epoch() != epoch {
            self.asked_at = self.step.now;
            self.step.push(Action::NewEpoch(self.log.state().epoch()));
        }
        if matches!(applied, Applied::Finished { .. } | Applied::Aborted { .. }) {
            self.asked_at = self.step.now;
        }
        self.cell_applied(command, applied);
        if let (true, Applied::Outdated { seq }) = (is_ours, applied) {
            self.cell_outdated(seq);
        }
        if let (true, Command::PermitRenewed(renewal)) = (is_ours, &**command) {
            self.renewal_applied(renewal, applied);
        }
        if let (Command::Seeded(seeded), Applied::Seeded) = (&**command, applied) {
            self.seed_applied(seeded);
        }
        if is_ours && matches!(**command, Command::StateScrubbed(_)) {
            self.find_committed(applied);
        }
        if self.log.state().executor() != executor {
            self.executor_since = self.step.now;
            self.note_predecessor(executor, applied);
            self.tell_superseded(executor);
            if !self.is_executor() {
                self.lost_executor_role();
            }
        }
        if let (Command::CellAborted(aborted), Applied::Aborted { .. }) = (&**command, applied) {
            if aborted.epoch != epoch {
                self.failures.note_cut(epoch, &aborted.reply);
            }
            self.note_loss_told(aborted);
        }
        let is_news = !matches!(
            **command,
            Command::Restarted(_) | Command::PermitRenewed(_) | Command::HistoryTrimmed(_) | Command::Seeded(_)
        );
        if self.process.is_off() && !self.still_sleeps() && is_news && !self.is_witness() {
            // Something happens in this session: be ready to take it over.
            self.start_child();
        }
    }

    /// The session is empty: what was on its way for the old one is void.
    fn session_restarted(&mut self) {
        self.restarts.applied();
        self.clients.drop_kept();
        self.passes.forget_finds();
        self.gpus.cancel(&mut self.step);
        self.end_progress();
        if let Some(cell) = self.turn.take() {
            self.void_cell(&cell);
        }
        self.abort_queue();
        self.process.restarted(&mut self.step);
    }

    fn store_waits(&mut self, change: Arrival, failure: &Refusal) {
        self.keeper.hear_obstacle(failure);
        if self.turn.arrival().is_some_and(|own| own >= change) {
            self.tell_waiting(failure);
        }
    }

    fn propose(&mut self, command: Command) {
        self.log.propose(command, &mut self.step);
    }

    /// This host has just woken from a standstill.
    fn stood_still(&self) -> bool {
        self.step.now > self.ticked + STANDSTILL_US
    }

    fn tick(&mut self) {
        if self.stood_still()
            && let Some(cell) = self.turn.cell_mut()
        {
            // What its process has said meanwhile is still to be read.
            cell.hear(self.step.now);
        }
        self.ticked = self.step.now;
        self.gpus.expire_reservation(&mut self.step);
        self.check_deadlines();
        self.check_patience();
    }

    /// The control state moved replicas.
    fn set_membership(&mut self, membership: Membership) {
        self.members.set(membership);
        if let Some(refusal) = self.members.refuse_leaving() {
            self.gpus.cancel(&mut self.step);
            self.gpus.release_claimed(&mut self.step);
            self.handovers.settle_all(&refusal, &mut self.step);
        }
    }

    /// This replica leaves, and nothing that it has begun can make it the executor again.
    fn is_retired(&self) -> bool {
        self.members.is_leaving()
            && !self.is_executor()
            && self.turn.cell().is_none()
            && self.log.is_quiet()
            && !self.gpus.has_reservation()
    }

    fn is_executor(&self) -> bool {
        self.log.is_executor()
    }
}

#[cfg(test)]
mod tests;
