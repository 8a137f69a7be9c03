//! How a running cell gives its GPUs to others when the ledger recalls them.
//!
//! A training *yields*: it makes a save point, gives its lease back as at a prompt, and pauses in its process until it has the same GPUs
//! again. So it loses nothing and repeats nothing. Only if its memory cannot leave the GPUs, or it would do better on others, it is cut at
//! that save point and goes on as after a planned stop. Any other cell is interrupted, and only by a limit of the admin.

use nbos_gpu::LeaseId;
use nbos_gpu::internal::{Recall, RunLimit, Urge};
use nbos_protocol::internal::ErrorCode;

use super::notice::span;
use super::work::Work;
use crate::core::{AfterSave, Micros, Step};
use crate::state::SavePoint;

/// Beyond a limit, a training has this long to reach a save point, and an interrupted cell has this long to end.
const GRACE_US: Micros = 60_000_000;

/// A training that could not leave its GPUs is not offered for so long. The thread or process in the way may have ended by then.
const BOUND_US: Micros = 60_000_000;

/// The shell's news about turns.
#[derive(Clone, Debug)]
pub(crate) enum TurnNews {
    Recalled(LeaseId, Recall),
    /// Another session has had to leave for the lease to come.
    Won,
    /// Other GPUs of this host have been free for a while, and the paused training still waits for its own.
    OthersFree,
    /// A GPU for which the paused training waits has failed.
    Failed,
}

/// The next thing that the rotation needs from other parts.
pub(in crate::core) enum TurnOrder {
    Tell(String),
    Save,
    /// The cell is cut at its save point, and joins the queues of all hosts.
    Requeue,
    Interrupt(String),
    End(String),
}

#[derive(Default)]
pub(in crate::core) struct Rotation {
    /// The session's lease, and the last recall of any lease.
    lease: Option<LeaseId>,
    recall: Option<(LeaseId, Recall)>,
    run: Run,
}

/// One run of a cell's code.
#[derive(Default)]
struct Run {
    stage: Stage,
    /// The last save point is that of a training which may yield.
    yields: bool,
    /// The cell goes on by itself from the last save point, and nothing has happened since that a cut would undo.
    resumes: bool,
    /// The user has interrupted the cell since the last save point.
    is_interrupted: bool,
    bound_until: Option<Micros>,
    has_told_limit: bool,
    over_since: Option<Micros>,
    ends_at: Option<Micros>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Runs,
    /// The process was asked for a save point.
    Saving,
    /// The process was told to yield. It makes another save point if it cannot.
    Yielding,
    /// The process has given up this lease.
    Paused {
        since: Micros,
        lease: Option<LeaseId>,
    },
    Leaving,
}

impl Rotation {
    pub(in crate::core) fn recalled(&mut self, lease: LeaseId, recall: Recall) {
        if self.recall.is_none_or(|(known, _)| known <= lease) {
            self.recall = Some((lease, recall));
        }
    }

    pub(in crate::core) fn follow_lease(&mut self, lease: Option<LeaseId>) {
        self.lease = lease;
    }

    /// No code of a cell with GPUs runs.
    pub(in crate::core) fn end_run(&mut self) {
        self.run = Run::default();
    }

    /// The lease that the running cell would yield.
    pub(in crate::core) fn offered(&self) -> Option<LeaseId> {
        self.lease.filter(|_| self.run.yields && self.run.bound_until.is_none())
    }

    pub(in crate::core) fn is_paused(&self) -> bool {
        matches!(self.run.stage, Stage::Paused { .. })
    }

    /// The cell has done nothing since its last save point.
    pub(in crate::core) fn stands(&self) -> bool {
        self.is_paused() && !self.run.is_interrupted
    }

    /// The reason why the session has to leave its GPUs now, if a limit says so.
    pub(in crate::core) fn overtime(&self) -> Option<String> {
        let Recall { limit, urge } = self.recall();
        let limit = limit.filter(|_| urge == Some(Urge::Limit))?;
        Some(format!("another cell waits, and {}", rule(limit)))
    }

    pub(in crate::core) fn interrupted(&mut self) {
        (self.run.is_interrupted, self.run.resumes) = (true, false);
    }

    /// The process has something that its last save point lacks.
    pub(in crate::core) fn keep_process(&mut self) {
        self.run.resumes = false;
    }

    /// A save point is committed. Gives the answer to the process, which gets none if it is to end.
    pub(in crate::core) fn saved(&mut self, point: &SavePoint, now: Micros) -> Option<AfterSave> {
        let (is_wanted, run) = (self.recall().urge.is_some(), &mut self.run);
        let is_wanted = !std::mem::take(&mut run.is_interrupted) && is_wanted && run.ends_at.is_none();
        (run.yields, run.resumes) = (point.yields, point.resumes_unasked);
        run.stage = match run.stage {
            _ if !is_wanted || !run.yields || run.bound_until.is_some() => Stage::Runs,
            Stage::Yielding if run.resumes => Stage::Leaving,
            Stage::Yielding => {
                run.bound_until = Some(now + BOUND_US);
                Stage::Runs
            }
            _ => Stage::Yielding,
        };
        match run.stage {
            Stage::Leaving => None,
            Stage::Yielding => Some(AfterSave::Yields),
            _ => Some(AfterSave::GoesOn),
        }
    }

    /// A save point has failed, and the cell goes on.
    pub(in crate::core) fn not_saved(&mut self) {
        if self.run.stage == Stage::Yielding {
            self.run.stage = Stage::Saving;
        }
    }

    /// The process has given its GPUs back in the middle of the cell. Says whether it has yielded them.
    pub(in crate::core) fn pause(&mut self, since: Micros) -> bool {
        let yields = self.run.stage == Stage::Yielding;
        if yields {
            self.run.stage = Stage::Paused {
                since,
                lease: self.lease,
            };
        }
        yields
    }

    /// The process no longer asks for its GPUs.
    pub(in crate::core) fn end_pause(&mut self) {
        if self.is_paused() {
            self.run.stage = Stage::Runs;
        }
    }

    /// The paused training looks for other GPUs, if that loses nothing.
    pub(in crate::core) fn leave(&mut self) {
        if self.is_paused() && self.run.resumes {
            self.run.stage = Stage::Leaving;
        }
    }

    /// A training that has paused for `patience` tries the other hosts too.
    pub(in crate::core) fn advance(
        &mut self,
        work: &Work,
        patience: Option<Micros>,
        step: &mut Step,
    ) -> Option<TurnOrder> {
        self.run.bound_until.take_if(|until| step.reached(*until));
        if let Stage::Paused { since, lease } = self.run.stage {
            if work.has_answered() {
                self.run.stage = Stage::Runs;
                self.run.bound_until = (self.lease == lease || work.has_memory()).then_some(step.now + BOUND_US);
            } else if work.has_memory() || patience.is_some_and(|it| step.reached(since.saturating_add(it))) {
                self.leave();
            }
        }
        let is_wanted = self.recall().urge.is_some() && self.offered().is_some();
        match self.run.stage {
            Stage::Leaving => return Some(TurnOrder::Requeue),
            Stage::Runs if is_wanted => {
                self.run.stage = Stage::Saving;
                return Some(TurnOrder::Save);
            }
            _ => {}
        }
        self.enforce_limit(step)
    }

    fn enforce_limit(&mut self, step: &mut Step) -> Option<TurnOrder> {
        let (code, can_yield) = (ErrorCode::RanTooLong, self.offered().is_some());
        let Some(why) = self.overtime() else {
            (self.run.over_since, self.run.ends_at) = (None, None);
            let rule = rule(self.recall().limit.filter(|_| !can_yield && !self.run.has_told_limit)?);
            self.run.has_told_limit = true;
            let text = format!("[{code}] {rule}. After that time, this cell is interrupted if another one waits\n");
            return Some(TurnOrder::Tell(text));
        };
        if let Some(ends_at) = self.run.ends_at {
            let end = || TurnOrder::End(format!("{code}: the cell ignored an interrupt; {why}"));
            return step.reached(ends_at).then(end);
        }
        let since = *self.run.over_since.get_or_insert(step.now);
        if can_yield && !step.reached(since + GRACE_US) {
            return None;
        }
        self.interrupted();
        self.run.ends_at = Some(step.now + GRACE_US);
        let text = format!("[{code}] this cell is interrupted, and keeps its variables: {why}\n");
        Some(TurnOrder::Interrupt(text))
    }

    fn recall(&self) -> Recall {
        let own = self.recall.filter(|(lease, _)| Some(*lease) == self.lease);
        own.map(|(_, recall)| recall).unwrap_or_default()
    }
}

fn rule(limit: RunLimit) -> String {
    let time = span(limit.time().as_secs());
    match limit {
        RunLimit::Longest(_) => format!("this host lends GPUs for {time} at a time"),
        RunLimit::Short(_) => format!("this host keeps its last GPUs for cells of up to {time}"),
    }
}
