//! Shows in a cell how far its change has come, when its end waits for that.
//!
//! The line is a display that is emptied at the end. It is none of the cell's numbered outputs, so the log does not keep it.

use nbos_protocol::Replicating;

use crate::core::turn::{Cell, Phase};
use crate::core::{Clients, Core, Micros};

const SHOW_AFTER_US: Micros = 2_000_000;
const RENEW_AFTER_US: Micros = 500_000;

/// A smaller change waits for something else than its size, and that has a notice of its own.
const LEAST_BYTES: u64 = 4 << 20;

impl Core {
    /// Whether the shell is to say how far the change at hand has come.
    pub(crate) fn wants_progress(&self) -> bool {
        let is_due = |cell: &Cell| {
            let wait = cell.wait();
            let due = match wait.shown_at {
                Some(at) => Some(at + RENEW_AFTER_US),
                None => wait.since.map(|since| since + SHOW_AFTER_US),
            };
            matches!(cell.phase(), Phase::Running { .. } | Phase::Storing { .. })
                && due.is_some_and(|due| self.step.now >= due)
        };
        self.turn.cell().is_some_and(is_due)
    }

    pub(in crate::core) fn show_progress(&mut self, progress: Replicating) {
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        // The line would make a front end carry out a `clear_output(wait=True)`, and so remove the cell's last picture.
        if progress.total < LEAST_BYTES || cell.wait().would_clear {
            return;
        }
        let (done, total) = (progress.done / 1_000_000, progress.total / 1_000_000);
        let text = match cell.arrival() {
            Some(_) => format!("nbos: saving the session: {done} of {total} MB are safe"),
            None => format!("nbos: saving the session: {total} MB are captured, {done} MB are safe"),
        };
        let is_new = cell.wait_mut().shown_at.replace(self.step.now).is_none();
        let kind = if is_new { "display_data" } else { "update_display_data" };
        let message = self
            .clients
            .line(kind, cell.msg_id(), cell.header().clone(), Some(&text), self.step.now);
        Clients::publish(None, message, &mut self.step);
    }

    /// The cell at hand no longer waits for its change or its save point.
    pub(in crate::core) fn end_progress(&mut self) {
        let Some(cell) = self.turn.cell_mut() else {
            return;
        };
        cell.wait_mut().since = None;
        if cell.wait_mut().shown_at.take().is_some() {
            let message = self.clients.line(
                "update_display_data",
                cell.msg_id(),
                cell.header().clone(),
                None,
                self.step.now,
            );
            Clients::publish(None, message, &mut self.step);
        }
    }
}
