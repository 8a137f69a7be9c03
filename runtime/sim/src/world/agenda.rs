//! What happens when.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Microseconds of a minute, roughly, as a power of two.
const MINUTE: u32 = 26;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A session's next cell is there.
    Ready,
    /// A session's kernel is asked for ahead of its first cell.
    Open,
    /// A session's search for GPUs goes on.
    Search,
    /// The policy hears of a session's lease.
    Report,
    /// A host's ledger wants a tick.
    Ledger,
    /// A session's cell has ended.
    End,
    /// A session's replica has arrived.
    Arrive,
    HostStarts,
    Tick,
    Fault,
    HostReturns,
}

/// The sequence decides between equal times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Due {
    pub(super) time_us: u64,
    sequence: u64,
    pub(super) kind: Kind,
    pub(super) id: u32,
    pub(super) life: u32,
}

/// Only what happens soon is sorted: most of what is planned are cells of the next hours and days.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    soon: BinaryHeap<Reverse<Due>>,
    /// By their minutes, roughly. All in `soon` are due before.
    later: BTreeMap<u64, Vec<Due>>,
    /// The minute that `soon` ends with.
    minute: u64,
    sequence: u64,
}

impl Agenda {
    pub(super) fn add(&mut self, time_us: u64, kind: Kind, id: u32, life: u32) {
        self.sequence += 1;
        let due = Due {
            time_us,
            sequence: self.sequence,
            kind,
            id,
            life,
        };
        match time_us >> MINUTE {
            minute if minute > self.minute => self.later.entry(minute).or_default().push(due),
            _ => self.soon.push(Reverse(due)),
        }
    }

    pub(super) fn next(&mut self) -> Option<Due> {
        if self.soon.is_empty()
            && let Some((minute, dues)) = self.later.pop_first()
        {
            self.minute = minute;
            self.soon.extend(dues.into_iter().map(Reverse));
        }
        self.soon.pop().map(|Reverse(due)| due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn things_happen_in_the_order_of_time_and_then_of_plans() {
        let mut agenda = Agenda::default();
        let hour = 3_600_000_000;
        for (id, time) in (0..).zip([hour, 5, 9, 5, hour + 1, 5 * hour, 7]) {
            agenda.add(time, Kind::Ready, id, 0);
        }
        assert_eq!(agenda.next().map(|due| due.id), Some(1));
        agenda.add(hour, Kind::Tick, 7, 0);
        agenda.add(6, Kind::Tick, 8, 0);
        let order = std::iter::from_fn(|| agenda.next()).map(|due| due.id);
        assert_eq!(order.collect::<Vec<_>>(), [3, 8, 6, 2, 0, 7, 4, 5]);
    }
}
