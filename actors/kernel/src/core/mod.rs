//! What a replica does about everything that happens to it: a pure state machine.
//!
//! [`Core::step`] takes one [`Event`] with the time it happened at and returns the [`Action`]s to perform. It knows nothing of
//! tokio, sockets or clocks, so that thousands of schedules of three replicas sharing one log run in a second.
//!
//! Each part of the core owns its state, gets the others that it needs as arguments, and names its deadlines to the [`Step`]:
//!
//! - [`Log`]: the session as the log has it, and what this replica proposes;
//! - [`Members`], [`Handovers`], [`Restarts`], [`Leadership`]: which replica runs cells, who wants that changed, and who leads the log;
//! - [`Process`], [`Passes`], [`Residue`]: the Python child, what full passes find in it, and what it leaves on GPUs;
//! - [`Spare`]: a second process without CUDA, for a cell that gets other GPUs;
//! - [`Gpus`]: what the cell at hand needs, holds or waits for, and what this host keeps for another replica's cell;
//! - [`Tenure`]: how long work beside the cells may keep GPUs, and what its user reads about that;
//! - [`Rotation`], [`WaitNotice`]: when a running cell gives its GPUs to others, and what a waiting cell shows;
//! - [`Turn`]: the cell at hand and the queue behind it; [`SubshellCells`]: the cells of subshell consoles that pass this queue;
//! - [`GapWatch`], [`Homes`]: who hears what the state lacks, and what the session has left in other processes;
//! - [`Saves`]: what the running cell commits on its way, and a cut cell that goes on from there;
//! - [`ExecutionLease`], [`FailoverTimer`], [`Stopping`]: how long a cell may run here, how long its executor is waited for, and a planned stop;
//! - [`Copies`]: the chunks of the session that this host has yet to get; [`Sleep`]: since when the session is idle;
//! - [`Retention`], [`HistoryCells`]: the bounds of the session's history, and the cells such as `%undo` that run no code;
//! - [`Readers`], [`Seeding`]: the session on its way into another kernel, and another session on its way into this one;
//! - [`Clients`]: who asked what, and what clients are told.
//!
//! Decisions that concern several of them are in [`flow`]. [`Core::advance`] says in which order facts travel.

#[macro_use]
mod facts;

mod action;
mod aftermath;
mod background;
mod clients;
mod copies;
mod durable;
mod event;
mod failover;
mod flow;
mod gaps;
mod gpus;
mod history;
mod lease;
mod log;
mod process;
mod readers;
mod role;
mod saves;
mod seeding;
mod sleep;
mod step;
mod stopping;
mod subshell_cells;
mod turn;
mod views;

use std::sync::Arc;
use std::time::Duration;

use nbos_mesh::{NodeName, Timing};
use nbos_protocol::internal::{CodedError, KernelRequest, Specification};
use nbos_protocol::{Channel, KernelId, Level, Membership};
use nbos_python::internal::Exit;

use crate::state::{Applied, Asker, Command, Executor, HistoryAct};
use background::Homes;
use clients::Clients;
use copies::Copies;
use facts::Facts;
use failover::FailoverTimer;
use gaps::GapWatch;
use gpus::{Gpus, Rotation, Tenure, WaitNotice};
use history::{HistoryCells, Retention};
use lease::ExecutionLease;
use log::{Change, Log};
use process::{Passes, Process, Residue, Spare};
use readers::Readers;
use role::{Handovers, Leadership, Members, Restarts};
use saves::Saves;
use seeding::Seeding;
use sleep::Sleep;
use step::Step;
use stopping::Stopping;
use subshell_cells::SubshellCells;
use turn::Turn;

pub(crate) use action::{Action, ChildCommand, ProposalId, Recipients};
pub(crate) use durable::Durable;
pub(crate) use event::{Arrival, Event, Liveness, Suspension, Ticket};
pub(crate) use gpus::{ChildUse, PREFERENCE_KEY, TurnNews, span};
pub use history::HistoryBounds;
pub(crate) use process::{GpuResiduePolicy, LONGEST_SUSPENSION_US, SpareRoom};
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
    log: Log,
    members: Members,
    process: Process,
    spare: Spare,
    passes: Passes,
    turn: Turn,
    spec: Specification,
    copies: Copies,
    handovers: Handovers,
    restarts: Restarts,
    leadership: Leadership,
    saves: Saves,
    residue: Residue,
    gpus: Gpus,
    tenure: Tenure,
    rotation: Rotation,
    notice: WaitNotice,
    /// The number of GPUs in the metadata of the notebook that has run the last cell here.
    notebook_gpus: Option<u32>,
    gaps: GapWatch,
    lease: ExecutionLease,
    failover: FailoverTimer,
    stopping: Stopping,
    consoles: SubshellCells,
    sleep: Sleep,
    retention: Retention,
    history: HistoryCells,
    readers: Readers,
    seeding: Seeding,
    homes: Homes,
    clients: Clients,
    step: Step,
}

impl Core {
    pub(crate) fn new(
        kernel: KernelId,
        me: Executor,
        host: NodeName,
        spec: Specification,
        membership: Membership,
        settings: Settings,
    ) -> Self {
        Self {
            gpus: Gpus::new(host.clone(), settings.gpu_wait),
            tenure: Tenure::default(),
            rotation: Rotation::default(),
            notice: WaitNotice::default(),
            notebook_gpus: None,
            seeding: Seeding::new(&spec),
            spec,
            log: Log::new(me),
            copies: Copies::default(),
            handovers: Handovers::default(),
            restarts: Restarts::default(),
            leadership: Leadership::default(),
            process: Process::new(settings.defer_above),
            spare: Spare::default(),
            passes: Passes::new(host.clone()),
            saves: Saves::default(),
            members: Members::new(me, host, membership),
            residue: Residue::new(settings.residue),
            turn: Turn::default(),
            gaps: GapWatch::default(),
            lease: ExecutionLease::new(settings.timing),
            failover: FailoverTimer::new(settings.timing),
            stopping: Stopping::default(),
            consoles: SubshellCells::default(),
            clients: Clients::new(kernel, me.replica),
            sleep: Sleep::new(settings.sleep_after.map(micros)),
            history: HistoryCells::new(settings.history),
            retention: Retention::new(settings.history, settings.quota),
            readers: Readers::default(),
            homes: Homes::default(),
            step: Step::default(),
        }
    }

    /// Takes one event and says what to do about it.
    pub(crate) fn step(&mut self, now: Micros, event: Event) -> Vec<Action> {
        self.step.begin(now);
        self.sleep.note_use(self.usage(), facts!(self));
        let is_tick = matches!(event, Event::Tick);
        #[cfg(test)]
        let is_unasked = is_tick && !tests::invariants::is_tick_due(self);
        // An idle replica gets these events for ever, and they must not cost it ticks.
        let is_routine = match &event {
            Event::Request { request, .. } => {
                matches!(request, KernelRequest::Info | KernelRequest::Subscribe { .. })
            }
            Event::Alarm(_) => self.process.rests(),
            _ => is_tick,
        };
        if matches!(&event, Event::Request { request, .. } if !matches!(request, KernelRequest::Image { .. })) {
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
            Event::Seed { ticket, seed } => self.seeding.seed(ticket, *seed, &self.log, &mut self.step),
            Event::Gathered(result) => self.seeding.gathered(result, &mut self.log, &mut self.step),
            Event::Child(event) => self.child_event(event),
            Event::Spare(event) => self.spare.hear(event, &self.log, &mut self.step),
            Event::SpareRoom(room) => self.spare.set_room(room, &mut self.step),
            Event::Reply(reply, meta) => self.pass_on(Channel::Shell, reply, Some(*meta)),
            Event::Stored { change, result } => self.stored(change, result),
            Event::StoreWaits { change, failure } => self.store_waits(change, &failure),
            Event::Copied(progress) => self.clients.show_progress(progress, &mut self.turn, &mut self.step),
            Event::Fetched { key, result } => {
                self.history.fetched(&key, &result, self.step.now);
                self.spare.fetched(&key, result.clone(), self.step.now);
                self.process.fetched(&key, result, self.step.now);
            }
            Event::Pulled { missing } => self.copies.pulled(missing),
            Event::Progress => self.process.progresses(self.step.now),
            Event::Scrubbed { asked, version } => self.handovers.pass_answered(asked, version, self.step.now),
            Event::Moved { msg_id, done, ended } => self.moved(&msg_id, done, ended),
            Event::Leased { msg_id, result } => {
                self.gpus.is_patient = self.awaits_turn();
                let outcome = self.gpus.leased(&msg_id, result, &mut self.step);
                self.gpus_found(outcome);
            }
            Event::ForeignGpus => self.foreign_gpus(),
            Event::GpusSpared => self.residue.is_spared(),
            Event::LookingForChildren => self.gpus.work.look_for_children(),
            Event::Children(children) => self.gpus.work.set_children(children),
            Event::Allowance(verdict) => self.allowance(verdict),
            Event::Turn(news) => self.turn_news(news),
            Event::GpusWanted => self.gpus_wanted(),
            Event::Suspension(aside) => self.note_suspension(aside),
            Event::Unload => self.unload(),
            Event::Visited => self.sleep.note_visit(&self.process, self.step.now),
            Event::ShortOfRoom => self.retention.lacks_room(),
            Event::Slept { since, cells } => {
                self.sleep.slept(since, cells, self.step.now);
                self.clients.note_activity(since);
                self.process.rest(&mut self.step);
            }
            Event::Alarm(attendance) => {
                if self.process.rests() && self.sleep.looks_again(self.step.now) && self.may_hibernate(attendance) {
                    self.step.push(Action::OfferHibernation);
                }
            }
            Event::Warning(text) => self.tell(&text),
            Event::LeaseLost { lease, why } => self.lease_lost(lease, why),
            Event::Reserved { id, host, result } => {
                let outcome = self.gpus.answered(id, host, result, &mut self.step);
                self.gpus_found(outcome);
            }
            Event::Place { id, host, place } => self.gpus.placed(id, host, place),
            Event::Stop(plan) => self.stopping.plan(plan, self.step.now),
            Event::HandoverFailed(host) => self.stopping.successor_refused(host, self.step.now),
            Event::Tick => self.tick(),
        }
        self.advance();
        let actions = self.step.end();
        if !is_routine || is_tick && !actions.is_empty() {
            self.step.note_change();
        }
        #[cfg(test)]
        tests::invariants::check(self, if is_unasked { &actions } else { &[] });
        actions
    }

    /// The time of the next [`Event::Tick`]: the earliest deadline of all parts.
    pub(crate) fn deadline(&self) -> Option<Micros> {
        self.step.next_tick()
    }

    pub(crate) fn set_level(&mut self, level: Level) {
        self.gaps.set_level(level);
    }

    /// Moves on whatever can move. Every event ends here, so no event needs to know what waits for it. Facts travel in this order:
    fn advance(&mut self) {
        // One command is on its way to the log at a time, and most of what follows waits while one is.
        self.log.advance(&mut self.step);
        // Requests that belong to another replica are dropped before they could make this one take over.
        self.drop_what_belongs_elsewhere();
        self.seeding
            .advance(&self.log, &mut self.turn, &mut self.clients, &mut self.step);
        // All that follows depends on who the executor is.
        self.failover.advance(&mut self.log, &self.members, &mut self.step);
        self.take_over_if_needed();
        // A cell that goes on from its save point comes before all that wait.
        self.advance_resume();
        if self.sleep.is_due(self.usage(), facts!(self)) {
            self.unload();
        }
        // Work with GPUs keeps its process, and a cell may be parked behind it.
        self.advance_work();
        // A process that is to go is replaced before it gets more of the session, or another cell.
        self.replace_child();
        // A cell runs only in a process that holds the last committed state.
        self.sync_child();
        // What a full pass found before a cell ended reaches the log before that cell's result.
        self.advance_passes();
        if let Some(saved) = self
            .saves
            .advance(&self.log, &mut self.passes, &self.turn, &mut self.step)
        {
            self.answer_save(saved);
        }
        // Points make room before the next cell starts, and a checkout is answered before it.
        let trim = self.retention.advance(facts!(self), &self.history);
        self.propose(trim);
        self.history.advance_reply(&self.log, &self.process, &mut self.step);
        // A console's cell follows its console's running cell before it could get a turn, and passes a cell that has just begun.
        self.advance_subshell_cells();
        self.advance_cell();
        self.advance_subshell_cells();
        // The cell may have got or given up a lease, and the process may have ended.
        self.advance_work();
        self.advance_rotation();
        // A cell that has ended by now needs neither an execution lease nor an interrupt.
        self.advance_lease();
        self.advance_stop();
        self.advance_wait_notice();
        // The process gets what was left for later only when no cell needs it.
        self.advance_deferred();
        self.spare.advance(facts!(self), self.sleep.asked_at(), &mut self.step);
        self.copies.advance(&self.log, &mut self.step);
        // Another replica that waits for a pass hears of it when all that the pass found is in the log.
        self.settle_passes();
        self.readers.advance(facts!(self), &self.seeding, &mut self.step);
        if self.turn.cell().is_none() && !self.passes.have_finds() {
            self.passes.forget_chunks();
        }
        // This replica takes the role over only when nothing of its own is on the way any more.
        self.advance_handovers();
        self.advance_restarts();
        // The log follows the executor, so that the next cell's commits are short.
        self.leadership.follow(&self.members, &self.log, &mut self.step);
        // Clients hear last that a process is replaced: why it ended comes before.
        self.clients.advance_recovery(facts!(self), &mut self.step);
        self.sleep
            .report(self.usage(), &self.log, &self.process, &mut self.step);
        self.sleep
            .show_waking(facts!(self), &self.history, &mut self.clients, &mut self.step);
        self.turn.name_deadlines(&mut self.step);
    }

    fn applied(&mut self, command: &Arc<Command>) {
        let old = self.log.state();
        let (generation, executor, epoch, version) = (old.generation(), old.executor(), old.epoch(), old.version());
        let Change { applied, is_ours } = self.log.apply(command);
        self.clients.set_generation(self.log.state().generation());
        if self.log.state().generation() != generation {
            self.session_restarted();
        } else if self.log.state().version() != version {
            self.follow_checkout(command);
            self.remember_change(command);
        }
        if self.log.is_executor() && self.log.state().epoch() != epoch {
            self.sleep.note_asked(self.step.now);
            self.step.push(Action::NewEpoch(self.log.state().epoch()));
        }
        if matches!(applied, Applied::Finished { .. } | Applied::Aborted { .. }) {
            self.sleep.note_asked(self.step.now);
        }
        self.cell_applied(command, applied);
        if let (true, Applied::Outdated { seq }) = (is_ours, applied) {
            self.cell_outdated(seq);
        }
        if let (true, Command::PermitRenewed(renewal)) = (is_ours, &**command) {
            self.lease.renewal_applied(renewal, applied);
        }
        if let (Command::Seeded(seeded), Applied::Seeded) = (&**command, applied)
            && seeded.is_asleep
            && self.turn.is_idle()
            && !self.clients.has_kept()
        {
            self.process.rest(&mut self.step);
        }
        if is_ours && matches!(**command, Command::StateScrubbed(_)) {
            self.find_committed(applied);
        }
        if self.log.state().executor() != executor {
            self.saves.executor_changed(self.step.now);
            self.homes.note_predecessor(executor, applied, &self.log, &self.members);
            self.members.tell_superseded(executor, &self.log, &mut self.step);
            if !self.log.is_executor() {
                self.lost_executor_role();
            }
        }
        if let (Command::CellAborted(aborted), Applied::Aborted { .. }) = (&**command, applied) {
            if aborted.epoch != epoch {
                self.turn.note_cut(epoch, &aborted.reply);
            }
            if self.passes.lost_cells(&self.log).is_some() && self.gaps.is_told_by(aborted) {
                self.note_told(Some(Asker::notebook(&aborted.reply.parent_fields().session)));
            }
        }
        let is_news = !matches!(
            **command,
            Command::Restarted(_) | Command::PermitRenewed(_) | Command::HistoryTrimmed(_) | Command::Seeded(_)
        );
        if self.process.is_off()
            && !self.sleep.still_sleeps(&self.log, &self.process)
            && is_news
            && !self.stopping.is_witness()
        {
            // Something happens in this session: be ready to take it over.
            self.start_child();
        }
    }

    /// A checkout that changes a setting ends every replica's process. The next one is built from the manifest.
    fn follow_checkout(&mut self, command: &Command) {
        if let Command::CellFinished(finished) = command
            && matches!(&finished.history, Some(HistoryAct::Checkout(checkout)) if checkout.is_fresh)
        {
            self.passes.forget_finds();
            if self.process.has_run_cell() && !self.gpus.are_held() {
                self.step.push(Action::Exit(Exit::OfPins));
            }
            self.process.restarted(&mut self.step);
            self.spare.end(&mut self.step);
        }
    }

    /// The session is empty: what was on its way for the old one is void.
    fn session_restarted(&mut self) {
        if let Some(exit) = self.exit() {
            self.step.push(Action::Exit(exit));
        }
        self.readers.have_come = false;
        self.restarts.applied();
        self.clients.drop_kept();
        self.passes.forget_finds();
        self.gpus.cancel(&mut self.step);
        self.clients.end_progress(&mut self.turn, &mut self.step);
        if let Some(cell) = self.turn.take() {
            self.void_cell(&cell);
        }
        self.turn.abort_queue(&mut self.clients, &mut self.step);
        self.process.restarted(&mut self.step);
        self.spare.end(&mut self.step);
    }

    fn store_waits(&mut self, change: Arrival, failure: &CodedError) {
        self.retention.hear_obstacle(failure);
        if self.turn.arrival().is_some_and(|own| own >= change) {
            self.tell_waiting(failure);
        }
    }

    fn propose(&mut self, command: impl Into<Option<Command>>) {
        if let Some(command) = command.into() {
            self.log.propose(command, &mut self.step);
        }
    }

    fn tick(&mut self) {
        if self.step.stood_still()
            && let Some(cell) = self.turn.cell_mut()
        {
            // What its process has said meanwhile is still to be read.
            cell.hear(self.step.now);
        }
        self.step.tick();
        self.gpus.expire_reservation(&mut self.step);
        if let Some(why) = self.process.hangs(&mut self.step) {
            self.process.allow_more_time();
            self.end_child(why);
        }
        self.check_cell_deadline();
        self.tell_loading();
        self.check_quorum();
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
            && !self.log.is_executor()
            && self.turn.cell().is_none()
            && self.log.is_quiet()
            && !self.gpus.has_reservation()
    }

    fn facts(&self) -> Facts<'_> {
        facts!(self)
    }
}

#[cfg(test)]
mod tests;
