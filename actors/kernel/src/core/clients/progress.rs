//! Shows in a cell how far its change has come, when its end waits for that.
//!
//! The line is a display that is emptied at the end. It is none of the cell's numbered outputs, so the log does not keep it.

use nbos_protocol::Replicating;

use crate::core::turn::{Cell, Phase};
use crate::core::{Clients, Micros, Step, Turn};

const SHOW_AFTER_US: Micros = 2_000_000;
const RENEW_AFTER_US: Micros = 500_000;

/// A smaller change waits for something else than its size, and that has a notice of its own.
const LEAST_BYTES: u64 = 4 << 20;

impl Clients {
    pub(in crate::core) fn show_progress(&mut self, progress: Replicating, turn: &mut Turn, step: &mut Step) {
        let Some(cell) = turn.cell_mut() else {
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
        let is_new = cell.wait_mut().shown_at.replace(step.now).is_none();
        let kind = if is_new { "display_data" } else { "update_display_data" };
        let message = self.line(kind, cell.msg_id(), cell.header().clone(), Some(&text), step.now);
        Self::publish(None, message, step);
    }

    /// The cell at hand no longer waits for its change or its save point.
    pub(in crate::core) fn end_progress(&mut self, turn: &mut Turn, step: &mut Step) {
        let Some(cell) = turn.cell_mut() else {
            return;
        };
        cell.wait_mut().since = None;
        if cell.wait_mut().shown_at.take().is_some() {
            let message = self.line(
                "update_display_data",
                cell.msg_id(),
                cell.header().clone(),
                None,
                step.now,
            );
            Self::publish(None, message, step);
        }
    }

    pub(in crate::core) fn is_progress_due(turn: &Turn, now: Micros) -> bool {
        let is_due = |cell: &Cell| {
            let wait = cell.wait();
            let due = match wait.shown_at {
                Some(at) => Some(at + RENEW_AFTER_US),
                None => wait.since.map(|since| since + SHOW_AFTER_US),
            };
            matches!(cell.phase(), Phase::Running { .. } | Phase::Storing { .. }) && due.is_some_and(|due| now >= due)
        };
        turn.cell().is_some_and(is_due)
    }
}
