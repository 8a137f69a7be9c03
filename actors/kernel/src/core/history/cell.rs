//! The life of a cell that runs no code: start (one commit), a full pass, the point's chunks on a majority, finish (one commit).
//!
//! The cell stays in [`Phase::Ready`] until its finish is proposed. Its plan is made anew after each wait, because a pass may have changed the
//! session meanwhile.

use std::collections::BTreeSet;

use nbos_objects::{BlobId, CHUNK_BYTES};
use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_python::FetchFailure;

use super::magic::Magic;
use super::plan::{Leave, Plan};
use super::reply::Failure;
use super::{HistoryCells, texts};
use crate::core::turn::{Cell, Phase, Queued};
use crate::core::{Action, Arrival, ChildCommand, Facts, Log, Micros, Passes, Process, Step, Turn, views};
use crate::state::CHECKOUT;

/// A pass whose number has this bit is left out by a process that knows that it hides no change: `IF_NEEDED` in
/// `nbos_kernel/internal/apply/checkout.py`. So an undo beside a large variable does not wait for a look at that variable.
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

pub(in crate::core) enum Handling {
    /// The cell only reads the session, and this is its answer.
    AtOnce(Result<String, CodedError>),
    Logged,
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
    Failed(CodedError),
}

const PLANNING: Stage = Stage::Planning { not_before: 0 };

impl HistoryCells {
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
    pub(in crate::core) fn stored(&mut self, of: Arrival, result: &Result<(), CodedError>) -> bool {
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

    /// The cell at hand runs no code.
    pub(in crate::core) fn has_cell(&self, turn: &Turn) -> bool {
        turn.cell().is_some_and(|cell| self.owns(cell))
    }

    pub(in crate::core) fn owns(&self, cell: &Cell) -> bool {
        let at_hand = self.at_hand.as_ref();
        at_hand.is_some_and(|it| it.msg_id == cell.msg_id())
    }

    /// The next version of the session is on its way to the log, and no process has made it.
    pub(in crate::core) fn overtakes_process(&self, turn: &Turn) -> bool {
        self.has_cell(turn) && matches!(turn.phase(), Some(Phase::Committing { .. }))
    }

    /// None while the cell waits.
    pub(in crate::core) fn advance(
        &mut self,
        leave: Leave,
        log: &Log,
        process: &Process,
        passes: &mut Passes,
        turn: &Turn,
        step: &mut Step,
    ) -> Option<Result<Plan, Failure>> {
        let at_hand = self.at_hand.as_mut()?;
        if passes.have_finds() {
            // The shell stores one change at a time, and a find has taken its turn.
            if matches!(at_hand.stage, Stage::Storing { .. }) {
                at_hand.stage = PLANNING;
            }
            return None;
        }
        if !log.is_quiet() {
            return None;
        }
        let cell = turn.cell()?;
        if cell.is_interrupted() {
            if matches!(at_hand.stage, Stage::Storing { .. }) {
                step.push(Action::StopStoring);
            }
            return Some(Err(Failure::Interrupted));
        }
        let is_late = step.reached(cell.phase_since() + FETCH_WITHIN_US + 1);
        match &mut at_hand.stage {
            Stage::Failed(refusal) => return Some(Err(Failure::Refused(refusal.clone()))),
            Stage::Planning { not_before: 1.. } if is_late => {
                let refusal = not_restored("its large variables did not arrive", "ten minutes have passed");
                return Some(Err(Failure::Refused(refusal)));
            }
            Stage::Planning { not_before } if step.reached(*not_before) => {}
            Stage::Planning { .. } | Stage::Fetching { .. } | Stage::Storing { .. } => return None,
            Stage::Fetched { chunks } => {
                let (change, chunks) = (passes.next_arrival(), std::mem::take(chunks));
                let bytes = chunks.len() as u64 * CHUNK_BYTES;
                at_hand.stage = Stage::Storing {
                    change,
                    chunks: chunks.clone(),
                };
                step.push(Action::Store { change, chunks, bytes });
                return None;
            }
        }
        if !matches!(at_hand.magic, Magic::Forget(_)) && !has_passed(&mut at_hand.pass, log, process, passes, step) {
            return None;
        }
        let mut plan = match plan(&at_hand.magic, leave, self.most_marks, log, step.now) {
            Ok(plan) => plan,
            Err(refusal) => return Some(Err(Failure::Refused(refusal))),
        };
        plan.chunks.retain(|chunk| !at_hand.settled.contains(chunk));
        if plan.chunks.is_empty() {
            return Some(Ok(plan));
        }
        let (key, chunks) = (format!("{CHECKOUT}:{}", passes.next_arrival().0), plan.chunks);
        at_hand.stage = Stage::Fetching {
            key: key.clone(),
            chunks: chunks.clone(),
        };
        step.push(Action::Fetch { key, chunks });
        None
    }

    /// The next cell comes to the front. None if it is Python's to run.
    pub(in crate::core) fn begin(&mut self, queued: &Queued, facts: Facts<'_>) -> Option<Handling> {
        self.at_hand = None;
        if let Some(listing) = views::listing(&queued.message, facts) {
            return Some(Handling::AtOnce(listing));
        }
        Some(match Magic::of(&queued.message)? {
            Err(error) => Handling::AtOnce(Err(error)),
            Ok(Magic::Timeline) => Handling::AtOnce(Ok(texts::timeline(facts.log.state()))),
            Ok(magic) => {
                self.at_hand = Some(AtHand {
                    msg_id: queued.msg_id.clone(),
                    magic,
                    pass: None,
                    stage: PLANNING,
                    settled: BTreeSet::new(),
                });
                Handling::Logged
            }
        })
    }
}

/// The log has all that the process holds. Without a pass, a hidden change would survive in a group that looks equal.
fn has_passed(pass: &mut Option<Pass>, log: &Log, process: &Process, passes: &mut Passes, step: &mut Step) -> bool {
    // A process that is behind has run nothing since.
    if !process.holds_newest(log) || passes.is_unused() {
        return true;
    }
    let process = process.number();
    pass.take_if(|pass| pass.process != process);
    let pass = pass.get_or_insert_with(|| {
        let order = IF_NEEDED | passes.next_arrival().0;
        step.push(Action::Child(ChildCommand::Scrub { id: order }));
        Pass {
            process,
            order,
            is_answered: false,
        }
    });
    pass.is_answered
}

fn plan(magic: &Magic, leave: Leave, most_marks: u32, log: &Log, now: Micros) -> Result<Plan, CodedError> {
    let state = log.state();
    match magic {
        Magic::Checkout { to, is_forced } => {
            let leave = if *is_forced { Leave::Given } else { leave };
            Plan::checkout(state, to, leave, now)
        }
        Magic::Mark { name, point } => Plan::mark(state, name, point.as_deref(), most_marks, now),
        Magic::Forget(forget) => Plan::forget(state, forget),
        Magic::Timeline => unreachable!("invariant: it is answered without the log"),
    }
}

fn not_restored(why: &str, cause: &str) -> CodedError {
    let why = format!("the point cannot be restored, because {why} ({cause}); nothing was changed");
    ErrorCode::PointNotRestored.error(why)
}
