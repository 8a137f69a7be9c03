//! The effect of `%mark`, `%forget` and a checkout on the history. It is a part of the cell's `CellFinished`, so it happens once.

use nbos_protocol::Version;
use serde::{Deserialize, Serialize};

use super::{Cause, History};
use crate::state::KernelState;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HistoryAct {
    /// The point may be the present version. A name that exists moves.
    Mark {
        name: String,
        point: Version,
        at: u64,
    },
    /// The marks go, and then those of the points that have no other.
    Forget {
        marks: Vec<String>,
        points: Vec<Version>,
    },
    Checkout(Checkout),
}

/// The cell's delta leads to a point. The command has all that it needs of that point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkout {
    /// Unix time in microseconds.
    pub at: u64,
    /// The point's parent and era.
    pub(super) parent: Option<Version>,
    pub(super) era: u64,
    /// The states that `%redo` leads to from now on, the next one last.
    pub redo: Vec<Version>,
    /// No process can apply the delta: each is rebuilt from the manifest.
    pub is_fresh: bool,
}

impl KernelState {
    /// Comes before the cell's delta is taken in.
    pub(in crate::state) fn act(&mut self, act: &HistoryAct) {
        let (history, groups) = (&mut self.manifest.history, &mut self.manifest.groups);
        match act {
            HistoryAct::Mark { name, point, at } => {
                if *point == self.version && history.get(*point).is_none() {
                    history.insert(*point, Cause::Mark, *at, &self.pinned);
                }
                if history.get(*point).is_some() {
                    history.marks.insert(name.clone(), *point);
                    history.recount(groups);
                }
            }
            HistoryAct::Forget { marks, points } => {
                history.marks.retain(|name, _| !marks.contains(name));
                history.recount(groups);
                for point in points {
                    history.forget(*point);
                }
            }
            HistoryAct::Checkout(checkout) => {
                history.insert(self.version, Cause::Checkout, checkout.at, &self.pinned);
                history.head = checkout.parent;
                history.redo.clone_from(&checkout.redo);
                history.change_era(checkout.era, groups, self.execution_count);
            }
        }
    }
}

impl History {
    /// `%undo` leads past a point that was forgotten.
    fn forget(&mut self, version: Version) {
        let Some(point) = self.get(version).filter(|_| !self.has_mark_in(version, version)) else {
            return;
        };
        let parent = point.parent;
        let links = self.points.values_mut().map(|point| &mut point.parent);
        for link in links.chain([&mut self.head]).filter(|link| **link == Some(version)) {
            *link = parent;
        }
        self.drop_point(version);
    }
}
