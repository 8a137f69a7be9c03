//! The changes that a cell commits while it runs: save points, and the names of the files that it has written.
//!
//! Both travel like the finds of a full pass. Unlike those, a save point that cannot be stored costs nothing: its process is told, and sends
//! all of it again with its next change.

use nbos_protocol::{Pinned, Refusal};
use nbos_python::RawDelta;

use super::gpus::{code_of, gpu_magics};
use super::turn::Cell;
use super::{Action, Arrival, ChildCommand, Core, Micros};
use crate::state::{Command, Record, SavePoint, Written};

/// A training waits this long for a log that takes nothing. The save point may still be committed later.
const COMMIT_WITHIN_US: Micros = 15_000_000;

/// No replica waits for the pass with this number.
const UNAWAITED: u64 = 0;

#[derive(Default)]
pub(super) struct Saves {
    /// The save point on its way to the log. There is one at a time.
    under_way: Option<UnderWay>,
    stop: Option<Stop>,
    /// When the newest save point of this replica was made.
    newest: Micros,
}

struct UnderWay {
    arrival: Arrival,
    point: SavePoint,
    /// The process has been told not to wait for it.
    is_late: bool,
}

/// The running cell is to stand still at its next save point.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Asked,
    Stands,
}

/// The next step of a cell that has made a save point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterSave {
    GoesOn,
    /// The cell waits for its end, because its host stops.
    Stands,
    /// The cell goes on without knowing: the log takes nothing now, and may take the save point later.
    Late,
}

impl Saves {
    /// A cell begins to run.
    pub(super) fn begin(&mut self) {
        self.stop = None;
    }
}

impl Core {
    /// The running cell is in `steps` or has a callback, and can go on from the save point that it makes on request.
    pub(crate) fn can_save_on_request(&self) -> bool {
        let point = self.log.state().running_save_point();
        self.turn.is_running() && point.is_some_and(|point| point.is_in_loop && point.rest.is_some())
    }

    /// The running cell is to make a save point at its next iteration, and to stand still there.
    pub(crate) fn ask_for_save_point(&mut self) {
        if self.turn.is_running() && self.saves.stop.is_none() {
            self.saves.stop = Some(Stop::Asked);
            // A loop takes the order of a full pass for a request to save.
            self.step.push(Action::Child(ChildCommand::Scrub { id: UNAWAITED }));
        }
    }

    /// The save point that was asked for is committed, and the cell has done nothing since.
    pub(crate) fn stands_at_save_point(&self) -> bool {
        self.turn.has_begun() && self.saves.stop == Some(Stop::Stands)
    }

    /// Whether a training waits for this change to be stored.
    pub(crate) fn is_save_point(&self, change: Arrival) -> bool {
        self.saves.under_way.as_ref().is_some_and(|save| save.arrival == change)
    }

    /// The executor's process reports a change outside the end of a cell. Gives what is to reach the log.
    pub(super) fn admit_find(&mut self, arrival: Arrival, mut delta: RawDelta) -> Option<RawDelta> {
        let record = if let Some(point) = SavePoint::among(&delta.groups) {
            self.begin_save(arrival, point)?.group()
        } else if let Some(written) = Written::among(&delta.groups) {
            self.passes.drop_waiting(Written::KEY);
            // Files that are too large for other hosts are listed like pinned variables.
            let stays = |path: &str| delta.pinned.iter().any(|it| it.name == Pinned::name_of_file(path));
            let written = Written {
                msg_id: self.turn.cell()?.msg_id().to_owned(),
                host: self.members.host().to_string(),
                ..written.without(stays)
            };
            written.group()
        } else {
            return Some(delta);
        };
        delta.groups.retain(|group| group.key != record.key);
        delta.groups.push(record);
        Some(delta)
    }

    /// The chunks of a save point could not be stored. False for any other change.
    pub(super) fn save_failed(&mut self, change: Arrival, failure: &Refusal) -> bool {
        let Some(save) = self.saves.under_way.take_if(|save| save.arrival == change) else {
            return false;
        };
        self.passes.drop_find(change);
        self.answer_save(save.point.need, Err(failure.to_string()));
        true
    }

    /// Tells the process when its save point is committed, or takes too long.
    pub(super) fn advance_saves(&mut self) {
        let Some(mut save) = self.saves.under_way.take() else {
            return;
        };
        let need = save.point.need;
        if self.passes.find(save.arrival).is_some() {
            let is_stuck = self.log.silent_us(self.step.now) > COMMIT_WITHIN_US || self.passes.are_stuck();
            if is_stuck && !std::mem::replace(&mut save.is_late, true) {
                self.answer_save(need, Ok(AfterSave::Late));
            }
            self.saves.under_way = Some(save);
            return;
        }
        // A cell of ten hours must not keep the chunks of all its save points from being collected.
        if self.turn.arrival().is_none() {
            self.passes.forget_chunks();
        }
        let is_committed = SavePoint::of(self.log.state()).is_some_and(|point| point.at == save.point.at);
        if save.is_late || !self.turn.is_running() {
            return;
        }
        let result = if !is_committed {
            Err("the session went on without it".to_owned())
        } else if self.saves.stop.is_some() && save.point.rest.is_some() {
            self.saves.stop = Some(Stop::Stands);
            Ok(AfterSave::Stands)
        } else {
            Ok(AfterSave::GoesOn)
        };
        self.answer_save(need, result);
    }

    /// The running cell's process is gone. Only what is proposed already may still reach the log: the cell's error has to name the last save
    /// point.
    pub(super) fn drop_saves(&mut self) {
        self.saves.under_way = None;
        for key in [SavePoint::KEY, Written::KEY] {
            self.passes.drop_unproposed(key, &mut self.step);
        }
    }

    /// The newest record of the running cell, once the log has taken what this replica has proposed.
    pub(super) fn newest_record<R: Record>(&self, msg_id: fn(&R) -> &str) -> Option<R> {
        let proposed = self.log.proposed().filter_map(|command| match command {
            Command::StateScrubbed(find) if self.is_executor() => R::among(&find.delta.groups),
            _ => None,
        });
        let running = self.log.state().running()?;
        let newest = proposed.last().or_else(|| R::of(self.log.state()));
        newest.filter(|record| msg_id(record) == running.msg_id)
    }

    /// The records that are of no use once the cell at hand has run to its end.
    pub(super) fn spent_records(&self) -> Vec<String> {
        let state = self.log.state();
        let has_resumed = self.turn.cell().is_some_and(Cell::is_resumed) && SavePoint::of(state).is_some();
        let point = (has_resumed || state.running_save_point().is_some()).then_some(SavePoint::KEY);
        let written = state.manifest().get(Written::KEY).map(|_| Written::KEY);
        point
            .into_iter()
            .chain(written)
            .chain(self.spent_gaps())
            .map(str::to_owned)
            .collect()
    }

    /// Completes what the process has said of a save point. None when it is refused.
    fn begin_save(&mut self, arrival: Arrival, mut point: SavePoint) -> Option<SavePoint> {
        let is_free = self.saves.under_way.is_none();
        let Some(cell) = self.turn.cell().filter(|cell| cell.is_running() && is_free) else {
            self.answer_save(point.need, Err("the save point before it is not stored yet".to_owned()));
            return None;
        };
        let request = cell.message();
        let before = self.log.state().running_save_point().unwrap_or_default();
        let magics = gpu_magics(&code_of(request).unwrap_or_default());
        point.rest = point.rest.map(|rest| magics + &rest);
        point.options = serde_json::from_slice(&request.content).unwrap_or_default();
        point.options.remove("code");
        point.gpus = cell.meta().gpus.clone().and_then(Result::ok).map(u64::from);
        point.msg_id = cell.msg_id().to_owned();
        point.at = self.step.now.max(before.at.max(self.saves.newest) + 1);
        (point.resumes, point.suspended) = (before.resumes, None);
        self.saves.newest = point.at;
        // A cell that has stood still in vain has gone on.
        self.saves.stop = self.saves.stop.map(|_| Stop::Asked);
        self.saves.under_way = Some(UnderWay {
            arrival,
            point: point.clone(),
            is_late: false,
        });
        Some(point)
    }

    fn answer_save(&mut self, need: u64, result: Result<AfterSave, String>) {
        self.end_progress();
        self.step.push(Action::Child(ChildCommand::Saved { need, result }));
    }
}
