//! The life of a cell that runs no code: start (one commit), a full pass, the point's chunks on a majority, finish (one commit).
//!
//! The cell stays in [`Phase::Ready`] until its finish is proposed. Its plan is made anew after each wait, because a pass may have changed the
//! session meanwhile.

use std::collections::BTreeSet;

use nbos_objects::{BlobId, CHUNK_BYTES};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{CellSeq, Refusal};
use nbos_python::FetchFailure;

use super::Keeper;
use super::magic::Magic;
use super::plan::{Leave, Plan};
use super::reply::Failure;
use super::texts;
use crate::core::gpus::Needs;
use crate::core::turn::{Cell, Phase, Queued};
use crate::core::{Action, Arrival, ChildCommand, Core, Micros};
use crate::state::{CHECKOUT, Command, HistoryAct};

/// A pass whose number has this bit is left out by a process that knows that it hides no change: `IF_NEEDED` in
/// `nbos_kernel/graph/checkout.py`. So an undo beside a large variable does not wait for a look at that variable.
const IF_NEEDED: u64 = 1 << 48;

/// A fetch that may work later is tried again after this pause, for so long.
const FETCH_PAUSE_US: Micros = 1_000_000;
const FETCH_WITHIN_US: Micros = 600_000_000;

pub(super) struct AtHand {
    msg_id: String,
    magic: Magic,
    pass: Option<Pass>,
    stage: Stage,
    /// The chunks that are on a majority.
    settled: BTreeSet<BlobId>,
}

struct Pass {
    process: u64,
    order: u64,
    is_answered: bool,
}

enum Stage {
    Planning { not_before: Micros },
    Fetching { key: String, chunks: Vec<BlobId> },
    Fetched { chunks: Vec<BlobId> },
    Storing { change: Arrival, chunks: Vec<BlobId> },
    Failed(Refusal),
}

const PLANNING: Stage = Stage::Planning { not_before: 0 };

impl Keeper {
    /// The process has made the pass with this number.
    pub(in crate::core) fn pass_answered(&mut self, order: Option<u64>) {
        if let Some(pass) = self.at_hand.as_mut().and_then(|it| it.pass.as_mut()) {
            pass.is_answered |= order == Some(pass.order);
        }
    }

    /// A fetch has ended. Those of other keys are the process's.
    pub(in crate::core) fn fetched(&mut self, of: &str, result: &Result<(), FetchFailure>, now: Micros) {
        let Some(AtHand { stage, .. }) = &mut self.at_hand else {
            return;
        };
        if let Stage::Fetching { key, chunks } = stage
            && key == of
        {
            *stage = match result {
                Ok(()) => Stage::Fetched {
                    chunks: std::mem::take(chunks),
                },
                Err(FetchFailure::Nowhere(why)) => Stage::Failed(not_restored("a part of it exists on no host", why)),
                Err(FetchFailure::Later) => Stage::Planning {
                    not_before: now + FETCH_PAUSE_US,
                },
            };
        }
    }

    /// The chunks of a change are on a majority, or could not be stored. False when the change is not a checkout's.
    pub(in crate::core) fn stored(&mut self, of: Arrival, result: &Result<(), Refusal>) -> bool {
        let Some(AtHand { stage, settled, .. }) = &mut self.at_hand else {
            return false;
        };
        match (&*stage, result) {
            (Stage::Storing { change, chunks }, Ok(())) if *change == of => {
                settled.extend(chunks);
                *stage = PLANNING;
            }
            (Stage::Storing { change, .. }, Err(failure)) if *change == of => {
                let why = "it cannot be stored on a majority of the hosts";
                *stage = Stage::Failed(not_restored(why, &failure.to_string()));
            }
            _ => return false,
        }
        true
    }
}

impl Core {
    /// Begins or answers the next cell if it is a magic of the history. Gives any other cell back.
    pub(in crate::core) fn take_history_cell(&mut self, queued: Queued) -> Option<Queued> {
        self.keeper.at_hand = None;
        if let Some(listing) = self.listing(&queued.message) {
            let cell = Cell::new(queued, Needs::asked(0), self.step.now);
            self.answer_at_once(&cell, listing);
            return None;
        }
        let Some(magic) = Magic::of(&queued.message) else {
            return Some(queued);
        };
        let cell = Cell::new(queued, Needs::asked(0), self.step.now);
        match magic {
            Err(refusal) => self.answer_at_once(&cell, Err(refusal)),
            Ok(Magic::Timeline) => self.answer_at_once(&cell, Ok(texts::timeline(self.log.state()))),
            Ok(magic) => {
                self.keeper.at_hand = Some(AtHand {
                    msg_id: cell.msg_id().to_owned(),
                    magic,
                    pass: None,
                    stage: PLANNING,
                    settled: BTreeSet::new(),
                });
                self.begin_without_gpus(cell);
            }
        }
        None
    }

    /// The cell at hand runs no code.
    pub(in crate::core) fn has_history_cell(&self) -> bool {
        self.turn.cell().is_some_and(|cell| self.is_history_cell(cell))
    }

    pub(in crate::core) fn is_history_cell(&self, cell: &Cell) -> bool {
        let at_hand = self.keeper.at_hand.as_ref();
        at_hand.is_some_and(|it| it.msg_id == cell.msg_id())
    }

    /// The next version of the session is on its way to the log, and no process has made it.
    pub(in crate::core) fn overtakes_process(&self) -> bool {
        self.has_history_cell() && matches!(self.turn.phase(), Some(Phase::Committing { .. }))
    }

    /// A checkout that changes a setting ends every replica's process. The next one is built from the manifest.
    pub(in crate::core) fn follow_checkout(&mut self, command: &Command) {
        if let Command::CellFinished(finished) = command
            && matches!(&finished.history, Some(HistoryAct::Checkout(checkout)) if checkout.is_fresh)
        {
            self.passes.forget_finds();
            self.process.restarted(&mut self.step);
        }
    }

    /// The log has started the cell at this position.
    pub(in crate::core) fn advance_history_cell(&mut self, seq: CellSeq) {
        self.announce_history_cell();
        let Some(mut at_hand) = self.keeper.at_hand.take() else {
            return;
        };
        let result = self.result_of(&mut at_hand);
        self.keeper.at_hand = Some(at_hand);
        if let Some(result) = result {
            self.finish_history_cell(seq, result);
        }
    }

    /// None while the cell waits.
    fn result_of(&mut self, at_hand: &mut AtHand) -> Option<Result<Plan, Failure>> {
        if self.passes.have_finds() {
            // The shell stores one change at a time, and a find has taken its turn.
            if matches!(at_hand.stage, Stage::Storing { .. }) {
                at_hand.stage = PLANNING;
            }
            return None;
        }
        if !self.log.is_quiet() {
            return None;
        }
        let (cell, now) = (self.turn.cell()?, self.step.now);
        if cell.is_interrupted() {
            if matches!(at_hand.stage, Stage::Storing { .. }) {
                self.step.push(Action::StopStoring);
            }
            return Some(Err(Failure::Interrupted));
        }
        let is_late = now > cell.phase_since() + FETCH_WITHIN_US;
        match &mut at_hand.stage {
            Stage::Failed(refusal) => return Some(Err(Failure::Refused(refusal.clone()))),
            Stage::Planning { not_before: 1.. } if is_late => {
                let refusal = not_restored("its large variables did not arrive", "ten minutes have passed");
                return Some(Err(Failure::Refused(refusal)));
            }
            Stage::Planning { not_before } if *not_before <= now => {}
            Stage::Planning { .. } | Stage::Fetching { .. } | Stage::Storing { .. } => return None,
            Stage::Fetched { chunks } => {
                let (change, chunks) = (self.passes.next_arrival(), std::mem::take(chunks));
                let bytes = chunks.len() as u64 * CHUNK_BYTES;
                at_hand.stage = Stage::Storing {
                    change,
                    chunks: chunks.clone(),
                };
                self.step.push(Action::Store { change, chunks, bytes });
                return None;
            }
        }
        if !matches!(at_hand.magic, Magic::Forget(_)) && !self.has_passed(&mut at_hand.pass) {
            return None;
        }
        let mut plan = match self.plan(&at_hand.magic) {
            Ok(plan) => plan,
            Err(refusal) => return Some(Err(Failure::Refused(refusal))),
        };
        plan.chunks.retain(|chunk| !at_hand.settled.contains(chunk));
        if plan.chunks.is_empty() {
            return Some(Ok(plan));
        }
        let (key, chunks) = (format!("{CHECKOUT}:{}", self.passes.next_arrival().0), plan.chunks);
        at_hand.stage = Stage::Fetching {
            key: key.clone(),
            chunks: chunks.clone(),
        };
        self.step.push(Action::Fetch { key, chunks });
        None
    }

    /// The log has all that the process holds. Without a pass, a hidden change would survive in a group that looks equal.
    fn has_passed(&mut self, pass: &mut Option<Pass>) -> bool {
        // A process that is behind has run nothing since.
        if !self.process.holds_newest(&self.log) || self.passes.is_unused() {
            return true;
        }
        let process = self.process.number();
        pass.take_if(|pass| pass.process != process);
        let pass = pass.get_or_insert_with(|| {
            let order = IF_NEEDED | self.passes.next_arrival().0;
            self.step.push(Action::Child(ChildCommand::Scrub { id: order }));
            Pass {
                process,
                order,
                is_answered: false,
            }
        });
        pass.is_answered
    }

    fn plan(&self, magic: &Magic) -> Result<Plan, Refusal> {
        let (state, now) = (self.log.state(), self.step.now);
        match magic {
            Magic::Checkout { to, is_forced } => {
                let works_elsewhere = self.predecessor.is_some() && state.work().is_some();
                let leave = match (
                    is_forced,
                    self.is_at_work() || works_elsewhere || self.subshell_cells.runs(),
                ) {
                    (true, _) => Leave::Given,
                    (false, true) => Leave::MissingForWork,
                    (false, false) => Leave::Missing,
                };
                Plan::checkout(state, to, leave, now)
            }
            Magic::Mark { name, point } => Plan::mark(state, name, point.as_deref(), self.keeper.bounds.marks, now),
            Magic::Forget(forget) => Plan::forget(state, forget),
            Magic::Timeline => unreachable!("invariant: it is answered without the log"),
        }
    }
}

fn not_restored(why: &str, cause: &str) -> Refusal {
    let why = format!("the point cannot be restored, because {why} ({cause}); nothing was changed");
    ErrorCode::PointNotRestored.refusal(why)
}
