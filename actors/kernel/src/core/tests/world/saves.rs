//! Save points in the oracle: the dictionary gets exactly the iterations before the one at which a committed save point goes on. A log with
//! a part of a later one, or with an iteration twice, then differs from it.

use std::collections::BTreeMap;

use nbos_protocol::internal::ErrorCode;
use nbos_python::internal::ProcessEvent;

use super::World;
use crate::core::Event;
use crate::core::tests::values::{self, ITERATIONS, Values};
use crate::state::{Applied, Command, Record, SavePoint};

#[derive(Default)]
pub(super) struct Trainings {
    /// The iterations of each cell that the session has.
    done: BTreeMap<String, usize>,
    /// How often each cell was suspended for a failure.
    failures: BTreeMap<String, u32>,
}

impl Trainings {
    pub(super) fn reach(&mut self, cell: &str, upto: usize, plain: &mut Values) {
        let done = self.done.entry(cell.to_owned()).or_default();
        assert!(*done <= upto, "a save point of {cell} goes back");
        values::train(cell, *done..upto, plain);
        *done = upto;
    }
}

impl World {
    /// The log has taken a command while this cell ran. Comes before the cell's other words are run.
    pub(super) fn check_save_points(&mut self, command: &Command, applied: Applied, cell: Option<&str>) {
        let (trainings, plain) = (&mut self.oracle.trainings, &mut self.oracle.plain);
        match (command, applied) {
            (Command::StateScrubbed(find), Applied::Scrubbed { .. }) => {
                if let Some(point) = SavePoint::among(&find.delta.groups) {
                    assert_eq!(Some(&*point.msg_id), cell, "a save point came after its cell was cut");
                    let upto = values::first_iteration(&point.rest.unwrap_or_default());
                    trainings.reach(&point.msg_id, upto, plain);
                    self.counts.note("a save point was committed", upto > 0);
                }
            }
            (Command::CellFinished(_), Applied::Finished { .. }) => {
                let cell = cell.expect("it was running");
                if values::trains(&self.codes[cell]) {
                    trainings.reach(cell, ITERATIONS, plain);
                }
                let is_spent = SavePoint::of(&self.oracle.session).is_none_or(|point| point.msg_id != cell);
                assert!(is_spent, "a cell that has ended can be resumed");
            }
            (Command::CellAborted(aborted), Applied::Aborted { .. }) => {
                let error = String::from_utf8_lossy(&aborted.reply.content);
                let done = cell.and_then(|cell| trainings.done.get(cell));
                let promise = done.map_or_else(
                    || "before the cell".to_owned(),
                    |done| format!("before iteration {done} "),
                );
                assert!(
                    error.contains(&promise) || done.is_none() && error.contains(ErrorCode::SessionWentBack.as_str()),
                    "the session is {promise}, and the user reads {error}"
                );
                self.counts.note("a cut cell stayed at its save point", done.is_some());
            }
            (Command::CellSuspended(suspended), Applied::Aborted { .. }) => {
                let failures = trainings
                    .failures
                    .entry(cell.unwrap_or_default().to_owned())
                    .or_default();
                *failures += u32::from(!suspended.is_planned);
                assert!(*failures <= 3, "a cell goes on after more than three failures");
                self.counts
                    .note("a cell was stopped at a save point", suspended.is_planned);
            }
            _ => {}
        }
    }

    /// Whether code that begins goes on from a save point. Only a cell with `resume=True` may.
    pub(super) fn goes_on(&mut self, cell: &str, code: &str) -> bool {
        let goes_on = code.contains("from=");
        assert!(
            !goes_on || self.codes[cell].contains("unasked"),
            "{cell} goes on unasked"
        );
        self.counts.note("a cell went on from its save point", goes_on);
        goes_on
    }

    /// The host wants to stop: a training is asked for a save point, and its process is ended when it stands there.
    pub(super) fn stop_training(&mut self, node: usize) {
        let core = &mut self.nodes[node].core;
        if crate::core::saves::can_save_on_request(&core.log, &core.turn) && !self.calm && self.chance.one_in(40) {
            core.saves.ask_to_stand(&core.turn, &mut core.step);
        }
        if core.saves.stands(&core.turn) && self.nodes[node].child.take().is_some() {
            let why = "its host stops".to_owned();
            self.step(node, Event::Child(ProcessEvent::Exited { why }));
        }
    }
}
