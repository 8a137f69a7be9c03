//! When a session sleeps, and when its replica may hibernate.
//!
//! A sleeping session has no Python process: the next request starts one. A hibernating replica has no actors either: its host starts
//! them again for the next request.

use nbos_protocol::{CellSeq, SUBSCRIPTION_LEASE};

use super::turn::Cell;
use super::{Action, Clients, Core, Micros, micros};
use crate::state::Asker;

/// A sleeping replica looks so often whether it may hibernate. Its host may lose or decline an offer.
const LOOK_AGAIN_US: Micros = 2_000_000;

#[derive(Default)]
pub(super) struct Sleep {
    /// An idle session sleeps after this time. Without it, only a lack of memory puts the session to sleep.
    after: Option<Micros>,
    /// When a cell or background work last ran, or the process started.
    used_at: Micros,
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

    pub(super) fn note_request(&mut self, now: Micros) {
        self.requested_at = Some(now);
    }
}

impl Core {
    /// When the shell is to send [`Event::Alarm`](super::Event::Alarm). An idle replica has no ticks.
    pub(crate) fn alarm(&self, attendance: Attendance) -> Option<Micros> {
        let looks = match self.is_asleep() {
            true => attendance != Attendance::Clients,
            false => self.sleep.after.is_some() && !self.process.is_off(),
        };
        looks.then_some(self.sleep.look_at)
    }

    pub(crate) fn may_hibernate(&self, attendance: Attendance) -> bool {
        // A gateway with an open page asks more often than this, so it does not make a replica end and start in turns.
        let is_old = |at| self.step.now >= at + micros(SUBSCRIPTION_LEASE);
        let is_quiet = attendance == Attendance::None && self.sleep.requested_at.is_none_or(is_old);
        let is_idle = self.idle_since().is_some() && !self.is_busy();
        self.is_asleep() && is_quiet && is_idle && self.awaited_chunks().is_empty()
    }

    /// None while the session is in use.
    pub(crate) fn idle_since(&self) -> Option<Micros> {
        if self.still_sleeps() {
            return Some(self.sleep.used_at);
        }
        (!self.is_in_use()).then(|| self.sleep.used_at.max(self.asked_at))
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.process.rests()
    }

    /// The first event of a replica whose session was asleep.
    pub(super) fn slept(&mut self, since: Micros, cells: CellSeq) {
        (self.sleep.used_at, self.sleep.slept_after) = (since, Some(cells));
        (self.sleep.is_noted, self.sleep.look_at) = (true, self.step.now + LOOK_AGAIN_US);
        self.clients.note_activity(since);
        self.process.rest(&mut self.step);
    }

    /// Comes before each event, so that the event which ends a use counts.
    pub(super) fn note_use(&mut self) {
        if self.sleep.used_at == 0 || self.idle_since().is_none() {
            self.sleep.used_at = self.step.now;
        }
    }

    pub(super) fn note_visit(&mut self) {
        if !self.is_asleep() {
            self.sleep.used_at = self.step.now;
        }
    }

    /// The log has shown no cell yet beyond those before the sleep.
    pub(super) fn still_sleeps(&self) -> bool {
        let state = self.log.state();
        let begun = if state.running().is_some() {
            state.cells().next()
        } else {
            state.cells()
        };
        self.is_asleep() && self.sleep.slept_after.is_some_and(|cells| begun <= cells)
    }

    /// The session has been idle for long, or the host is short of memory: the process ends, and its state stays in the log.
    pub(super) fn unload(&mut self) {
        let is_awaited = self.members.is_joining() || self.handovers.are_waiting();
        if self.turn.is_idle() && !self.subshell_cells.runs() && !is_awaited && !self.process_is_kept() {
            self.trim_for_sleep();
            self.residue.unload(&self.process);
        }
    }

    /// Unloads a session that has been idle for long enough.
    pub(super) fn advance_sleep(&mut self) {
        let now = self.step.now;
        let is_due = now >= self.sleep.look_at && !self.process.is_off();
        let Some(after) = self.sleep.after.filter(|_| is_due) else {
            return;
        };
        self.sleep.look_at = self.idle_since().unwrap_or(now) + after;
        if now >= self.sleep.look_at {
            // A process that cannot end now, as for a pinned variable, is looked at again after the whole time.
            self.sleep.look_at = now + after;
            self.unload();
        }
    }

    /// Tells the shell when the session has fallen asleep or has woken.
    pub(super) fn report_sleep(&mut self) {
        let (now, is_asleep) = (self.step.now, self.is_asleep());
        match (std::mem::replace(&mut self.sleep.is_noted, is_asleep), is_asleep) {
            (false, true) => {
                self.sleep.look_at = now + LOOK_AGAIN_US;
                let (since, cells) = (self.idle_since().unwrap_or(now), self.log.state().cells());
                self.step.push(Action::FellAsleep { since, cells });
            }
            (true, false) => {
                self.sleep.is_waking = true;
                self.step.push(Action::Woke);
            }
            (true, true) | (false, false) => {}
        }
    }

    /// A cell that waits for the session to wake says so, in a line that goes when its code begins.
    pub(super) fn show_waking(&mut self) {
        self.sleep.is_waking &= !self.child_is_current();
        let waits = self.sleep.is_waking && self.acting_here() && !self.has_history_cell();
        let (waiting, now) = (self.turn.cell().filter(|_| waits), self.step.now);
        let is_over = |(msg_id, _): &mut (String, _)| waiting.map(Cell::msg_id) != Some(msg_id.as_str());
        if let Some((msg_id, header)) = self.sleep.shown_in.take_if(is_over) {
            let message = self
                .clients
                .line("update_display_data", &format!("waking-{msg_id}"), header, None, now);
            Clients::publish(None, message, &mut self.step);
        }
        if let Some(cell) = waiting.filter(|cell| self.sleep.shown_in.is_none() && Asker::of(cell.message()).is_some())
        {
            let (msg_id, header) = (cell.msg_id().to_owned(), cell.header().clone());
            self.clients.tell_busy(&msg_id, &header, &mut self.step);
            let text = Some("nbos: the session is waking, and loads its variables");
            let message = self
                .clients
                .line("display_data", &format!("waking-{msg_id}"), header.clone(), text, now);
            Clients::publish(None, message, &mut self.step);
            self.sleep.shown_in = Some((msg_id, header));
        }
    }

    pub(super) fn offer_hibernation(&mut self, attendance: Attendance) {
        if self.is_asleep() && self.step.now >= self.sleep.look_at {
            self.sleep.look_at = self.step.now + LOOK_AGAIN_US;
            if self.may_hibernate(attendance) {
                self.step.push(Action::OfferHibernation);
            }
        }
    }

    fn is_in_use(&self) -> bool {
        let is_awaited = self.clients.has_kept() || self.handovers.are_waiting() || self.gpus.has_reservation();
        let has_cells = !self.turn.is_idle() || self.subshell_cells.runs() || self.log.state().running().is_some();
        is_awaited || has_cells || self.is_at_work()
    }
}
