//! When a session sleeps, and when its replica may hibernate.
//!
//! A sleeping session has no Python process: the next request starts one. A hibernating replica has no actors either: its host starts
//! them again for the next request.

use nbos_protocol::{CellSeq, SUBSCRIPTION_LEASE};

use super::turn::Cell;
use super::{Action, Clients, Facts, HistoryCells, Log, Micros, Process, Step, micros};
use crate::state::Asker;

/// A sleeping replica looks so often whether it may hibernate. Its host may lose or decline an offer.
const LOOK_AGAIN_US: Micros = 2_000_000;

#[derive(Default)]
pub(super) struct Sleep {
    /// An idle session sleeps after this time. Without it, only a lack of memory puts the session to sleep.
    after: Option<Micros>,
    /// When a cell or background work last ran, or the process started.
    used_at: Micros,
    /// The time of the last request, or of the last change of the role.
    asked_at: Micros,
    /// The session slept after so many cells when this replica last ran. Reading its log up to there again is no use of it.
    slept_after: Option<CellSeq>,
    /// The shell has a note that the session sleeps.
    is_noted: bool,
    /// The next look at the session: whether it is to sleep or, if it sleeps, to hibernate. Cells do not move this time, so they cost no timer.
    look_at: Micros,
    /// The last request that the host could not have answered from a summary.
    requested_at: Option<Micros>,
    /// The process that was started after a sleep has yet to load the session.
    is_waking: bool,
    /// The `msg_id` and the header of the cell that shows this.
    shown_in: Option<(String, bytes::Bytes)>,
}

/// The shell's reasons to keep the actors of a sleeping replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Attendance {
    /// A gateway subscribes, or spilled outputs would end with the actor.
    Clients,
    /// A caller waits for an answer, or the log's group is not dormant yet. Both pass by themselves.
    Traffic,
    None,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    InUse,
    Idle,
}

impl Sleep {
    pub(super) fn new(after: Option<Micros>) -> Self {
        Self {
            after,
            ..Self::default()
        }
    }

    pub(super) fn wake(&mut self, now: Micros) {
        (self.used_at, self.slept_after) = (now, None);
    }

    pub(super) fn note_asked(&mut self, now: Micros) {
        self.asked_at = now;
    }

    pub(super) fn asked_at(&self) -> Micros {
        self.asked_at
    }

    /// Whether it is time to ask again if the sleeping replica may hibernate.
    pub(super) fn looks_again(&mut self, now: Micros) -> bool {
        let is_due = now >= self.look_at;
        if is_due {
            self.look_at = now + LOOK_AGAIN_US;
        }
        is_due
    }

    /// A gateway with an open page asks more often than this, so it does not make a replica end and start in turns.
    pub(super) fn is_unrequested(&self, now: Micros) -> bool {
        self.requested_at
            .is_none_or(|at| now >= at + micros(SUBSCRIPTION_LEASE))
    }

    pub(super) fn note_request(&mut self, now: Micros) {
        self.requested_at = Some(now);
    }

    /// None while the session is in use.
    pub(super) fn idle_since(&self, usage: Usage, log: &Log, process: &Process) -> Option<Micros> {
        if self.still_sleeps(log, process) {
            return Some(self.used_at);
        }
        (usage == Usage::Idle).then(|| self.used_at.max(self.asked_at))
    }

    /// The first event of a replica whose session was asleep.
    pub(super) fn slept(&mut self, since: Micros, cells: CellSeq, now: Micros) {
        (self.used_at, self.slept_after) = (since, Some(cells));
        (self.is_noted, self.look_at) = (true, now + LOOK_AGAIN_US);
    }

    /// Comes before each event, so that the event which ends a use counts.
    pub(super) fn note_use(&mut self, usage: Usage, facts: Facts<'_>) {
        if self.used_at == 0 || self.idle_since(usage, facts.log, facts.process).is_none() {
            self.used_at = facts.now;
        }
    }

    pub(super) fn note_visit(&mut self, process: &Process, now: Micros) {
        if !process.rests() {
            self.used_at = now;
        }
    }

    /// The log has shown no cell yet beyond those before the sleep.
    pub(super) fn still_sleeps(&self, log: &Log, process: &Process) -> bool {
        let state = log.state();
        let begun = if state.running().is_some() {
            state.cells().next()
        } else {
            state.cells()
        };
        process.rests() && self.slept_after.is_some_and(|cells| begun <= cells)
    }

    /// Whether the session has been idle for long enough to be unloaded.
    pub(super) fn is_due(&mut self, usage: Usage, facts: Facts<'_>) -> bool {
        let now = facts.now;
        let is_due = now >= self.look_at && !facts.process.is_off();
        let Some(after) = self.after.filter(|_| is_due) else {
            return false;
        };
        self.look_at = self.idle_since(usage, facts.log, facts.process).unwrap_or(now) + after;
        if now >= self.look_at {
            // A process that cannot end now, as for a pinned variable, is looked at again after the whole time.
            self.look_at = now + after;
            return true;
        }
        false
    }

    /// Tells the shell when the session has fallen asleep or has woken.
    pub(super) fn report(&mut self, usage: Usage, log: &Log, process: &Process, step: &mut Step) {
        let (now, is_asleep) = (step.now, process.rests());
        match (std::mem::replace(&mut self.is_noted, is_asleep), is_asleep) {
            (false, true) => {
                self.look_at = now + LOOK_AGAIN_US;
                let (since, cells) = (self.idle_since(usage, log, process).unwrap_or(now), log.state().cells());
                step.push(Action::FellAsleep { since, cells });
            }
            (true, false) => {
                self.is_waking = true;
                step.push(Action::Woke);
            }
            (true, true) | (false, false) => {}
        }
    }

    /// A cell that waits for the session to wake says so, in a line that goes when its code begins.
    pub(super) fn show_waking(
        &mut self,
        facts: Facts<'_>,
        history: &HistoryCells,
        clients: &mut Clients,
        step: &mut Step,
    ) {
        self.is_waking &= !facts.process.is_current(facts.log);
        let waits = self.is_waking && facts.members.acts_here(facts.log) && !history.has_cell(facts.turn);
        let (waiting, now) = (facts.turn.cell().filter(|_| waits), step.now);
        let is_over = |(msg_id, _): &mut (String, _)| waiting.map(Cell::msg_id) != Some(msg_id.as_str());
        if let Some((msg_id, header)) = self.shown_in.take_if(is_over) {
            let message = clients.line("update_display_data", &format!("waking-{msg_id}"), header, None, now);
            Clients::publish(None, message, step);
        }
        if let Some(cell) = waiting.filter(|cell| self.shown_in.is_none() && Asker::of(cell.message()).is_some()) {
            let (msg_id, header) = (cell.msg_id().to_owned(), cell.header().clone());
            clients.tell_busy(&msg_id, &header, step);
            let text = Some("nbos: the session is waking, and loads its variables");
            let message = clients.line("display_data", &format!("waking-{msg_id}"), header.clone(), text, now);
            Clients::publish(None, message, step);
            self.shown_in = Some((msg_id, header));
        }
    }

    pub(super) fn next_look(&self, attendance: Attendance, process: &Process) -> Option<Micros> {
        let looks = match process.rests() {
            true => attendance != Attendance::Clients,
            false => self.after.is_some() && !process.is_off(),
        };
        looks.then_some(self.look_at)
    }
}
