//! The changes of cells that have their replies already. They wait among the finds, and those that have not begun their way become one, so
//! that only the newest version of a variable is sent.

use std::collections::BTreeSet;

use nbos_protocol::CellSeq;
use nbos_python::Group;
use nbos_python::internal::Capture;

use super::{Find, Passes, Stage};
use crate::core::turn::Cell;
use crate::core::{Arrival, Log, Micros};
use crate::state::{Behind, Delta, KernelState, Record, SavePoint, Written};

/// A cell waits for the log when so many bytes that travel in its entries wait already. A command may have eight times as many.
const MOST_INLINE: usize = 4 << 20;

/// A change that could not be stored is tried again after this pause.
const RETRY_US: Micros = 5_000_000;

impl Passes {
    /// The change of a cell that has its reply is on its way to the log.
    pub(in crate::core) fn have_postponed(&self) -> bool {
        self.finds.iter().any(|find| find.is_postponed)
    }

    /// Such a change could not be stored, and is tried again.
    pub(in crate::core) fn are_stuck(&self) -> bool {
        self.finds.iter().any(|find| find.again_at.is_some())
    }

    /// Whether the change with this arrival may get in line behind the finds before it. A cell's own records must be in the log before its
    /// end is.
    pub(in crate::core) fn have_room(&self, arrival: Arrival) -> bool {
        let mut earlier = self.finds.iter().filter(|find| find.arrival < arrival);
        let groups = earlier.clone().flat_map(|find| &find.delta.groups);
        let inline: usize = groups.map(|group| group.inline.len()).sum();
        inline <= MOST_INLINE && !self.are_stuck() && !earlier.any(Find::is_record)
    }

    /// The log has taken the end of the cell that made this change. A void change is dropped, so that the record names the cell as lost.
    pub(in crate::core) fn postpone(&mut self, arrival: Arrival, delta: Capture) {
        if self.is_cell_void {
            return;
        }
        // The find keeps these chunks from now on, so those that a newer version replaces can be collected.
        for chunk in delta.groups.iter().flat_map(Group::chunks) {
            self.arriving.remove(chunk);
        }
        let mut find = Find {
            arrival,
            delta,
            stage: Stage::Waiting,
            base: self.cell_base,
            is_postponed: true,
            again_at: None,
        };
        let mut place = self.finds.partition_point(|earlier| earlier.arrival < arrival);
        let joins = |earlier: &Find| earlier.stage == Stage::Waiting && earlier.base == self.cell_base;
        while place > 0 && joins(&self.finds[place - 1]) {
            place -= 1;
            if let Some(earlier) = self.finds.remove(place) {
                // A replica that waits for the earlier find must wait for both.
                find.arrival = earlier.arrival;
                find.delta = join(earlier.delta, find.delta);
            }
        }
        self.finds.insert(place, find);
    }

    /// The chunks of the oldest find could not be stored. True when it will be tried again.
    pub(in crate::core) fn retry(&mut self, now: Micros) -> bool {
        let is_owed = self.have_postponed();
        let find = self.finds.front_mut().filter(|_| is_owed);
        find.map(|find| (find.stage, find.again_at) = (Stage::Waiting, Some(now + RETRY_US)))
            .is_some()
    }

    /// Writes into the change of the oldest find which cell is safe with it.
    pub(super) fn note_safe(&self, delta: &mut Delta, state: &KernelState) {
        if self.finds.front().is_none_or(|find| !find.is_postponed) {
            return;
        }
        let has_more = self.finds.iter().skip(1).any(|find| find.is_postponed);
        match Behind::of(state).filter(|_| has_more) {
            Some(behind) => {
                let safe = delta.execution_count.saturating_sub(1);
                delta.groups.push(Behind { safe, ..behind }.group());
            }
            None => delta.deleted.push(Behind::KEY.to_owned()),
        }
    }

    /// The record for the cell at this position, whose change is postponed.
    pub(in crate::core) fn behind(&self, seq: CellSeq, delta: &Capture, state: &KernelState) -> Behind {
        let before = Behind::of(state).filter(|_| self.have_postponed());
        let newest = delta.execution_count.saturating_sub(1);
        let (safe, authors) = before.map_or_else(|| (newest.saturating_sub(1), Vec::new()), |it| (it.safe, it.authors));
        Behind {
            seq,
            newest,
            safe,
            authors,
        }
    }

    /// The log has taken the end of this cell.
    pub(in crate::core) fn send_postponed(&mut self, cell: &Cell) {
        if let Some((arrival, delta)) = cell.arrival().zip(cell.postponed()) {
            self.postpone(arrival, Capture::clone(delta));
        }
    }

    /// The cells whose changes the log will never get.
    pub(in crate::core) fn lost_cells(&self, log: &Log) -> Option<Behind> {
        Behind::of(log.state()).filter(|_| !self.have_postponed())
    }
}

impl Find {
    fn is_record(&self) -> bool {
        self.has(SavePoint::KEY) || self.has(Written::KEY)
    }
}

/// One change with the effect that both have in turn.
fn join(mut earlier: Capture, mut later: Capture) -> Capture {
    fn names(group: &Group) -> impl Iterator<Item = &String> {
        group.names.iter().chain([&group.key])
    }
    let pinned = later.pinned.iter().map(|pinned| &pinned.name);
    let newly_pinned = pinned.filter(|name| earlier.pinned.iter().all(|pinned| pinned.name != **name));
    let replaced = later.groups.iter().flat_map(names);
    let gone: BTreeSet<&String> = replaced.chain(&later.deleted).chain(newly_pinned).collect();
    earlier
        .groups
        .retain(|group| !names(group).any(|name| gone.contains(name)));
    earlier.deleted.retain(|name| !later.deleted.contains(name));
    earlier.groups.append(&mut later.groups);
    earlier.deleted.append(&mut later.deleted);
    Capture {
        groups: earlier.groups,
        deleted: earlier.deleted,
        ..later
    }
}
