//! Earlier versions of the session that are kept: *points*.
//!
//! An entry that a change replaces is kept exactly while a point needs it. It belongs to the newest such point, and passes to the one before
//! when that point goes. So the state at a point is a filter over live and old entries, any point can be dropped, and a cell does no work for
//! the points that it does not concern.
//!
//! Commands say which points are made and dropped. Nothing here reads a setting or a clock, or replicas would differ.

mod act;
mod contents;
mod difference;
mod point;
mod tally;
#[cfg(test)]
mod tests;
mod trim;

use std::collections::{BTreeMap, BTreeSet};

use nbos_protocol::Version;
use nbos_protocol::internal::{CodedError, ErrorCode, Pin};
use serde::{Deserialize, Serialize};

use super::manifest::Entry;
use act::Checkout;
use contents::Lifetime;
use tally::Tally;

pub(crate) use act::HistoryAct;
pub(crate) use difference::{CHECKOUT, NoTarget, Report, checkout_marker, is_beyond_outputs};
pub(crate) use point::{Cause, CellNote, NewPoint, Point};
pub(crate) use tally::Size;
pub(crate) use trim::{HistoryTrimmed, Room};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    points: BTreeMap<Version, Point>,
    marks: BTreeMap<String, Version>,
    /// The point that the present state comes from. It may have been dropped.
    head: Option<Version>,
    /// The states that checkouts have left, the newest last.
    redo: Vec<Version>,
    /// The number of the present era.
    era: u64,
    /// The other eras that have points.
    eras: BTreeMap<u64, Era>,
    #[serde(skip)]
    pub(super) tally: Tally,
}

/// The cells between two restarts. Their inputs, imports and numbers only grow, so all their points share them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Era {
    entries: Vec<Entry>,
    execution_count: u64,
}

impl History {
    /// Oldest first.
    pub(crate) fn points(&self) -> impl DoubleEndedIterator<Item = (Version, &Point)> + ExactSizeIterator {
        self.points.iter().map(|(version, point)| (*version, point))
    }

    pub(crate) fn get(&self, version: Version) -> Option<&Point> {
        self.points.get(&version)
    }

    pub(crate) fn marks(&self) -> &BTreeMap<String, Version> {
        &self.marks
    }

    pub(crate) fn names_of(&self, version: Version) -> Vec<&str> {
        let marks = self.marks.iter().filter(|(_, marked)| **marked == version);
        marks.map(|(name, _)| name.as_str()).collect()
    }

    /// The point that the present state comes from, if it is kept.
    pub(crate) fn head(&self) -> Option<Version> {
        self.head.filter(|head| self.points.contains_key(head))
    }

    /// The points that the present state comes from. A cell whose point is not among them was undone.
    pub(crate) fn path(&self) -> BTreeSet<Version> {
        std::iter::successors(self.head(), |version| self.parent_of(*version)).collect()
    }

    /// The kept states that checkouts have left, the newest last.
    pub(crate) fn redo(&self) -> Vec<Version> {
        let left = self.redo.iter().copied();
        left.filter(|version| self.points.contains_key(version)).collect()
    }

    /// Reads a point as people write it: the name of a mark, `v12`, or the number of the cell that followed it.
    pub(crate) fn find(&self, text: &str) -> Result<Version, CodedError> {
        let before_cell = || {
            let number = text.parse().ok()?;
            let is_it = |point: &Point| matches!(&point.cause, Cause::Cell(cell) if cell.number == Some(number));
            let mut points = self.points().rev();
            let (version, _) = points.find(|(_, point)| point.era == self.era && is_it(point))?;
            Some(version)
        };
        let by_name = Point::version_in(text).filter(|version| self.points.contains_key(version));
        let found = self.marks.get(text).copied().or(by_name).or_else(before_cell);
        found.ok_or_else(|| {
            let why = format!("the history has no point {text:.80}; `%timeline` lists its points");
            ErrorCode::PointUnknown.error(why)
        })
    }

    /// Keeps the present state, which has this version, as the one before a cell or a restart.
    pub(super) fn add(&mut self, version: Version, new: &NewPoint, pinned: &[Pin]) {
        self.trim(new.keep_from);
        self.insert(version, new.cause.clone(), new.at, pinned);
        self.head = Some(version);
    }

    /// Takes an entry that has left the manifest.
    pub(super) fn retire(&mut self, entry: Entry) {
        let goes_back = Lifetime::of(&entry.group.key) == Lifetime::Version;
        match self.points.last_entry() {
            Some(mut newest) if goes_back && *newest.key() >= entry.changed => {
                let is_marked = self.marks.values().any(|mark| *mark >= entry.changed);
                self.tally.add_old(&entry.group, is_marked);
                self.tally.remove_live(&entry.group);
                newest.get_mut().old.push(entry);
            }
            _ => self.tally.remove_live(&entry.group),
        }
    }

    /// Takes the entries of the era that ends out of the manifest, and goes on in another.
    pub(super) fn change_era(&mut self, next: u64, groups: &mut BTreeMap<String, Entry>, execution_count: u64) {
        if next == self.era {
            return;
        }
        let ended = std::mem::replace(&mut self.era, next);
        let entries = groups.extract_if(.., |key, _| Lifetime::of(key) == Lifetime::Era);
        let entries: Vec<Entry> = entries.map(|(_, entry)| entry).collect();
        for entry in &entries {
            self.tally.add_old(&entry.group, false);
            self.tally.remove_live(&entry.group);
        }
        let era = Era {
            entries,
            execution_count,
        };
        self.eras.insert(ended, era);
        self.drop_era_without_points(ended);
        // The checkout's delta brings its entries.
        self.drop_era(next);
    }

    fn parent_of(&self, version: Version) -> Option<Version> {
        let parent = self.get(version)?.parent;
        parent.filter(|parent| self.points.contains_key(parent))
    }

    /// A cell that was cut has made no version, so the next point may be the same one.
    fn insert(&mut self, version: Version, cause: Cause, at: u64, pinned: &[Pin]) {
        if let Some(point) = self.points.get_mut(&version) {
            (point.cause, point.at) = (cause, at);
            return;
        }
        let point = Point {
            cause,
            at,
            parent: self.head,
            pinned: pinned.to_vec(),
            size: self.tally.live,
            era: self.era,
            old: Vec::new(),
        };
        self.tally.spare.inline += point.weight();
        self.points.insert(version, point);
    }

    /// The point has no mark.
    fn drop_point(&mut self, version: Version) {
        let Some(point) = self.points.remove(&version) else {
            return;
        };
        self.tally.spare.inline -= point.weight();
        let mut before = self.points.range_mut(..version).next_back();
        for entry in point.old {
            match &mut before {
                Some((earlier, heir)) if **earlier >= entry.changed => heir.old.push(entry),
                _ => self.tally.remove_old(&entry.group),
            }
        }
        self.drop_era_without_points(point.era);
    }

    fn drop_era_without_points(&mut self, era: u64) {
        if self.eras.contains_key(&era) && self.points.values().all(|point| point.era != era) {
            self.drop_era(era);
        }
    }

    fn drop_era(&mut self, era: u64) {
        for entry in self.eras.remove(&era).into_iter().flat_map(|era| era.entries) {
            self.tally.remove_old(&entry.group);
        }
    }

    /// Whether a mark lies between these versions, both included.
    fn has_mark_in(&self, first: Version, last: Version) -> bool {
        self.marks.values().any(|mark| (first..=last).contains(mark))
    }
}
