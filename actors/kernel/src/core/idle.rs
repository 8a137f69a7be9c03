//! Since when a session is idle, and whether it sleeps: its process has ended, and the next request starts one.

use nbos_protocol::CellSeq;

use super::{Core, Micros};

#[derive(Default)]
pub(super) struct Idleness {
    /// When a cell or background work last ran, or the process started.
    used_at: Micros,
    /// The session slept after so many cells when this replica last ran. Reading its log up to there again is no use of it.
    slept_after: Option<CellSeq>,
}

impl Idleness {
    pub(super) fn wake(&mut self, now: Micros) {
        *self = Self {
            used_at: now,
            slept_after: None,
        };
    }
}

impl Core {
    /// None while the session is in use.
    pub(crate) fn idle_since(&self) -> Option<Micros> {
        if self.still_sleeps() {
            return Some(self.idleness.used_at);
        }
        (!self.is_in_use()).then(|| self.idleness.used_at.max(self.asked_at))
    }

    pub(crate) fn is_asleep(&self) -> bool {
        self.process.rests()
    }

    /// The first event of a replica whose session was asleep.
    pub(super) fn slept(&mut self, since: Micros, cells: CellSeq) {
        self.idleness = Idleness {
            used_at: since,
            slept_after: Some(cells),
        };
        self.clients.note_activity(since);
        self.process.rest(&mut self.step);
    }

    /// Comes before each event, so that the event which ends a use counts.
    pub(super) fn note_use(&mut self) {
        if self.idleness.used_at == 0 || self.idle_since().is_none() {
            self.idleness.used_at = self.step.now;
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
        self.is_asleep() && self.idleness.slept_after.is_some_and(|cells| begun <= cells)
    }

    fn is_in_use(&self) -> bool {
        let is_awaited = self.clients.has_kept() || self.handovers.are_waiting() || self.gpus.has_reservation();
        let has_cells = !self.turn.is_idle() || self.beside.runs() || self.log.state().running().is_some();
        is_awaited || has_cells || self.is_at_work()
    }
}
