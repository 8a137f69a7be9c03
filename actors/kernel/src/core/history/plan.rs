//! Works out the effect of a magic on the session as it is. Pure.

use nbos_consensus::MAX_COMMAND;
use nbos_objects::BlobId;
use nbos_protocol::Version;
use nbos_protocol::internal::{CodedError, ErrorCode};
use serde_json::{Value, json};

use super::magic::{Forget, Target};
use super::texts;
use crate::core::Micros;
use crate::state::{Delta, HistoryAct, KernelState, Point};

/// A command has its reply and the names of its variables beside the groups.
const LARGEST_DELTA: u64 = (MAX_COMMAND as u64) / 8 * 7;

/// Marks are never trimmed, and their bytes outside chunks are in every snapshot.
const MARKED_INLINE: u64 = 32 << 20;

/// The result of a cell that runs no code.
pub(in crate::core) struct Plan {
    pub(super) delta: Delta,
    pub(super) act: HistoryAct,
    /// These have to be on a majority of the hosts first.
    pub(super) chunks: Vec<BlobId>,
    pub(super) text: String,
    /// For `metadata.nbos.history` of the reply.
    pub(super) report: Value,
}

/// The leave to end what lives only in the session's processes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::core) enum Leave {
    Given,
    Missing,
    /// The leave is missing, and threads, child processes or the cell of a console run.
    MissingForWork,
}

impl Plan {
    pub(super) fn checkout(state: &KernelState, to: &Target, leave: Leave, now: Micros) -> Result<Self, CodedError> {
        let unknown = |why: &str| ErrorCode::PointUnknown.error(why);
        let mut redo = state.history().redo();
        let point = match to {
            Target::Undo(cells) => state
                .undo_target(*cells)
                .map_err(|why| unknown(&texts::no_target(state, *cells, why))),
            Target::Redo => redo
                .pop()
                .ok_or_else(|| unknown("the history has no undo to take back")),
            Target::Point(text) => state.history().find(text),
        }?;
        let difference = state.difference_to(point, now);
        let mut difference = difference.ok_or_else(|| unknown("the point is no longer kept"))?;
        if *to == Target::Redo {
            difference.checkout.redo = redo;
        }
        if difference.weight() > LARGEST_DELTA {
            return Err(ErrorCode::PointNotRestored.error(format!(
                "the small variables that would go back have more than {} MiB together; nothing was changed",
                LARGEST_DELTA >> 20
            )));
        }
        let report = &difference.report;
        if report.fresh && leave != Leave::Given {
            let alive = state.pinned().iter().filter(|it| !it.home.is_empty());
            let alive = alive.filter(|it| report.lost.contains(&it.name));
            let mut ends: Vec<String> = alive.map(|it| format!("`{}`", it.name)).collect();
            ends.extend((leave == Leave::MissingForWork).then(|| texts::work(state)));
            if !ends.is_empty() {
                return Err(ErrorCode::CheckoutNeedsForce.error(texts::needs_force(state, report, &ends)));
            }
        }
        Ok(Self {
            chunks: difference.old_chunks(state),
            text: texts::checked_out(state, point, to, report),
            report: json!(report),
            delta: difference.delta,
            act: HistoryAct::Checkout(difference.checkout),
        })
    }

    pub(super) fn mark(
        state: &KernelState,
        name: &str,
        point: Option<&str>,
        most: u32,
        now: Micros,
    ) -> Result<Self, CodedError> {
        let history = state.history();
        let point = point.map_or_else(|| Ok(state.version()), |text| history.find(text))?;
        let before = history.marks().get(name).filter(|before| **before != point);
        let refused = |why: String| ErrorCode::MarkRefused.error(format!("{why}; `%forget NAME` removes a mark"));
        if !history.marks().contains_key(name) {
            if history.marks().len() >= most as usize {
                return Err(refused(format!("a session may have {most} marks")));
            }
            if history.marked_inline() > MARKED_INLINE {
                let most = MARKED_INLINE >> 20;
                return Err(refused(format!(
                    "the marks keep more than {most} MiB of small variables"
                )));
            }
        }
        let moved = before.map(|before| format!(" The name has moved from {}.", Point::name(*before)));
        let (id, moved) = (Point::name(point), moved.unwrap_or_default());
        let text = format!("Marked {id} as {name}.{moved} `%checkout {name}` returns to it.\n");
        let report = json!({ "point": id, "name": name });
        let (name, at) = (name.to_owned(), now);
        Ok(Self::of_act(state, HistoryAct::Mark { name, point, at }, text, report))
    }

    pub(super) fn forget(state: &KernelState, forget: &Forget) -> Result<Self, CodedError> {
        let history = state.history();
        let (marks, points): (Vec<&str>, Vec<Version>) = match forget {
            Forget::Unmarked => (Vec::new(), history.unmarked().map(|(version, _)| version).collect()),
            Forget::All => (
                history.marks().keys().map(String::as_str).collect(),
                history.points().map(|(version, _)| version).collect(),
            ),
            Forget::Point(text) => {
                let point = history.find(text)?;
                let names = history.names_of(point);
                // A point stays for its other names.
                match names.len() > 1 && names.contains(&text.as_str()) {
                    true => (vec![text.as_str()], Vec::new()),
                    false => (names, vec![point]),
                }
            }
        };
        let text = texts::forgotten(history, &marks, points.len());
        let report = json!({ "forgotten": points.len() });
        let marks = marks.into_iter().map(str::to_owned).collect();
        Ok(Self::of_act(state, HistoryAct::Forget { marks, points }, text, report))
    }

    fn of_act(state: &KernelState, act: HistoryAct, text: String, report: Value) -> Self {
        Self {
            delta: no_change(state),
            act,
            chunks: Vec::new(),
            text,
            report,
        }
    }
}

pub(super) fn no_change(state: &KernelState) -> Delta {
    Delta {
        pinned: state.pinned().to_vec(),
        execution_count: state.execution_count(),
        ..Delta::default()
    }
}
