//! The changes that a cell commits while it runs: save points, and the names of the files that it has written.
//!
//! Both travel like the finds of a full pass. Unlike those, a save point that cannot be stored costs nothing: its process is told, and sends
//! all of it again with its next change.

mod resume;

use nbos_protocol::internal::{CodedError, ErrorCode, Pin};
use nbos_python::internal::Capture;

use super::gpus::{code_of, gpu_magics};
use super::turn::Cell;
use super::{Action, Arrival, ChildCommand, Facts, GapWatch, Log, Members, Micros, Passes, Step, Turn};
use crate::state::{Record, SavePoint, Written};

pub(super) use resume::{MOST_RESUMES, request_of, resume, tell_resumed};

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
    resuming: resume::Resuming,
    /// The time at which this replica last saw the executor change.
    executor_since: Micros,
}

/// The number of a save point for which the process waits, and its result.
pub(super) type Saved = (u64, Result<AfterSave, String>);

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
    /// The cell stands, and is cut because it has yielded its GPUs.
    Yielded,
}

/// The next step of a cell that has made a save point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterSave {
    GoesOn,
    /// The cell waits for its end, because its host stops.
    Stands,
    /// The cell gives its GPUs back, and goes on when it has them again.
    Yields,
    /// The cell goes on without knowing: the log takes nothing now, and may take the save point later.
    Late,
}

impl Saves {
    /// A cell begins to run.
    pub(super) fn begin(&mut self) {
        self.stop = None;
    }

    /// The running cell is to make a save point at its next iteration, and to stand still there.
    pub(super) fn ask_to_stand(&mut self, turn: &Turn, step: &mut Step) {
        if turn.is_running() && self.stop.is_none() {
            self.stop = Some(Stop::Asked);
            ask_to_save(step);
        }
    }

    /// The running cell is paused at its save point, so a stop needs no other.
    pub(super) fn stand_if_asked(&mut self) {
        self.stop = self.stop.map(|_| Stop::Stands);
    }

    pub(super) fn stand_for_others(&mut self) {
        self.stop = Some(Stop::Yielded);
    }

    /// The save point that was asked for is committed, and the cell has done nothing since.
    pub(super) fn stands(&self, turn: &Turn) -> bool {
        turn.has_begun() && matches!(self.stop, Some(Stop::Stands | Stop::Yielded))
    }

    /// The chunks of a save point could not be stored. None for any other change.
    pub(super) fn failed(&mut self, change: Arrival, failure: &CodedError, passes: &mut Passes) -> Option<Saved> {
        let save = self.under_way.take_if(|save| save.arrival == change)?;
        passes.drop_find(change);
        Some((save.point.need, Err(failure.to_string())))
    }

    /// Tells the process when its save point is committed, or takes too long.
    pub(super) fn advance(&mut self, log: &Log, passes: &mut Passes, turn: &Turn, step: &mut Step) -> Option<Saved> {
        let mut save = self.under_way.take()?;
        let need = save.point.need;
        if passes.find(save.arrival).is_some() {
            let is_stuck = log.is_silent_for(COMMIT_WITHIN_US + 1, step) || passes.are_stuck();
            let is_news = is_stuck && !std::mem::replace(&mut save.is_late, true);
            self.under_way = Some(save);
            return is_news.then_some((need, Ok(AfterSave::Late)));
        }
        // A cell of ten hours must not keep the chunks of all its save points from being collected.
        if turn.arrival().is_none() {
            passes.forget_chunks();
        }
        let is_committed = SavePoint::of(log.state()).is_some_and(|point| point.at == save.point.at);
        if save.is_late || !turn.is_running() {
            return None;
        }
        let result = if !is_committed {
            Err("the session went on without it".to_owned())
        } else if self.stop.is_some() && save.point.rest.is_some() {
            self.stop = Some(Stop::Stands);
            Ok(AfterSave::Stands)
        } else {
            Ok(AfterSave::GoesOn)
        };
        Some((need, result))
    }

    /// The running cell's process is gone. Only what is proposed already may still reach the log: the cell's error has to name the last save
    /// point.
    pub(super) fn lost_child(&mut self, passes: &mut Passes, step: &mut Step) {
        self.under_way = None;
        for key in [SavePoint::KEY, Written::KEY] {
            passes.drop_unproposed(key, step);
        }
    }

    /// Completes what the process has said of a save point.
    pub(super) fn begin_save(
        &mut self,
        arrival: Arrival,
        mut point: SavePoint,
        facts: Facts<'_>,
    ) -> Result<SavePoint, Saved> {
        let is_free = self.under_way.is_none();
        let Some(cell) = facts.turn.cell().filter(|cell| cell.is_running() && is_free) else {
            return Err((point.need, Err("the save point before it is not stored yet".to_owned())));
        };
        let request = cell.message();
        let before = facts.log.state().running_save_point().unwrap_or_default();
        let magics = gpu_magics(&code_of(request).unwrap_or_default());
        point.rest = point.rest.map(|rest| magics + &rest);
        point.options = serde_json::from_slice(&request.content).unwrap_or_default();
        point.options.remove("code");
        point.gpus = cell.meta().gpus.clone().and_then(Result::ok).map(u64::from);
        point.msg_id = cell.msg_id().to_owned();
        point.at = facts.now.max(before.at.max(self.newest) + 1);
        (point.resumes, point.suspended) = (before.resumes, None);
        self.newest = point.at;
        // A cell that has stood still in vain has gone on.
        self.stop = self.stop.map(|_| Stop::Asked);
        self.under_way = Some(UnderWay {
            arrival,
            point: point.clone(),
            is_late: false,
        });
        Ok(point)
    }

    pub(super) fn is_under_way(&self, change: Arrival) -> bool {
        self.under_way.as_ref().is_some_and(|save| save.arrival == change)
    }
}

/// A loop takes the order of a full pass for a request to save.
pub(super) fn ask_to_save(step: &mut Step) {
    step.push(Action::Child(ChildCommand::Scrub { id: UNAWAITED }));
}

/// Whether the cell of this save point was cut last because it had yielded its GPUs.
pub(super) fn has_yielded(point: &SavePoint) -> bool {
    point.cut_by.starts_with(ErrorCode::Yielded.as_str())
}

/// The running cell is in `steps` or has a callback, and can go on from the save point that it makes on request.
pub(super) fn can_save_on_request(log: &Log, turn: &Turn) -> bool {
    let point = log.state().running_save_point();
    turn.is_running() && point.is_some_and(|point| point.is_in_loop && point.rest.is_some())
}

/// The records that are of no use once the cell at hand has run to its end.
pub(super) fn spent_records(facts: Facts<'_>, gaps: &GapWatch) -> Vec<String> {
    let state = facts.log.state();
    let has_resumed = facts.turn.cell().is_some_and(Cell::is_resumed) && SavePoint::of(state).is_some();
    let point = (has_resumed || state.running_save_point().is_some()).then_some(SavePoint::KEY);
    let written = state.manifest().get(Written::KEY).map(|_| Written::KEY);
    point
        .into_iter()
        .chain(written)
        .chain(gaps.spent_record(facts))
        .map(str::to_owned)
        .collect()
}

/// Completes the record of the files that the running cell has written.
pub(super) fn written(written: Written, delta: &Capture, members: &Members, turn: &Turn) -> Option<Written> {
    // Files that are too large for other hosts are listed like pinned variables.
    let stays = |path: &str| delta.pinned.iter().any(|it| it.name == Pin::name_of_file(path));
    Some(Written {
        msg_id: turn.cell()?.msg_id().to_owned(),
        host: members.host().to_string(),
        ..written.without(stays)
    })
}
