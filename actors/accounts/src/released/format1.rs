//! Reads entries and snapshots of format 1, which does not say for how long GPUs rested. Its leases count as in use.

use std::collections::BTreeMap;

use nbos_protocol::users::{Limit, Person};
use nbos_protocol::{KernelId, NodeName};
use serde::Deserialize;

use crate::book::{self, Source};
use crate::sums::{Sum, Total};

type Stored = BTreeMap<KernelId, (Person, u64)>;

/// Person, kernel, GPUs, devices, and the times at which it was asked for, began and ended.
#[derive(Deserialize)]
struct Use(Person, KernelId, u32, Vec<u32>, u64, u64, u64);

#[derive(Deserialize)]
enum Booking {
    Report(Source, u64, Vec<(u64, Use)>, Vec<(u64, Use)>, Stored),
    Gpus(Source, u64, Use, Vec<Limit>),
    Store(KernelId, Person, u64, Vec<Limit>),
}

#[derive(Deserialize)]
pub(crate) struct Entry(Booking, u64, Vec<KernelId>);

#[derive(Deserialize)]
pub(crate) struct Book {
    serials: BTreeMap<Source, (u64, u64)>,
    open: BTreeMap<(Source, u64), (Use, u64)>,
    ended: Vec<(NodeName, Use)>,
    folded: u64,
    days: BTreeMap<(u64, Person, NodeName), [u64; 3]>,
    stored: Stored,
}

impl From<Use> for book::Use {
    fn from(Use(person, kernel, gpus, devices, asked_us, began_us, until_us): Use) -> Self {
        Self {
            person,
            kernel,
            gpus,
            devices,
            asked_us,
            began_us,
            until_us,
            rested_us: 0,
        }
    }
}

impl From<Entry> for book::Entry {
    fn from(Entry(booking, at_us, deleted): Entry) -> Self {
        let booking = match booking {
            Booking::Report(source, serial, open, ended, stored) => {
                let (open, ended) = (uses(open).collect(), uses(ended).collect());
                book::Booking::Report(book::Report {
                    source,
                    serial,
                    open,
                    ended,
                    stored,
                })
            }
            Booking::Gpus(source, number, wanted, limits) => book::Booking::Gpus {
                source,
                number,
                wanted: wanted.into(),
                limits,
            },
            Booking::Store(kernel, person, bytes, limits) => book::Booking::Store {
                kernel,
                person,
                bytes,
                limits,
            },
        };
        Self {
            booking,
            at_us,
            deleted,
        }
    }
}

impl From<Book> for book::Book {
    fn from(old: Book) -> Self {
        let open = old
            .open
            .into_iter()
            .map(|(key, (open, heard_us))| (key, (open.into(), heard_us)));
        let sum = |[leases, gpu_us, waited_us]: [u64; 3]| Total {
            sum: Sum {
                leases,
                gpu_us,
                waited_us,
            },
            rested_us: 0,
        };
        Self {
            serials: old.serials,
            open: open.collect(),
            ended: uses(old.ended).collect(),
            folded: old.folded,
            days: old.days.into_iter().map(|(key, day)| (key, sum(day))).collect(),
            stored: old.stored,
        }
    }
}

fn uses<K>(old: Vec<(K, Use)>) -> impl Iterator<Item = (K, book::Use)> {
    old.into_iter().map(|(key, old)| (key, old.into()))
}

#[cfg(test)]
mod tests {
    use nbos_consensus::{StateMachine, stored};

    use super::*;
    use crate::{Detail, Machine, Selection};

    #[test]
    fn a_snapshot_and_an_entry_of_format_1_give_their_sums() {
        let ada = Person {
            name: "ada".to_owned(),
            groups: Vec::new(),
        };
        let (host, kernel) = (NodeName::from("h1"), KernelId::random());
        let (source, none) = ((host.clone(), 1_u64), Stored::new());
        let lease = |began: u64, until: u64| (ada.clone(), kernel, 2_u32, vec![0_u32, 1], began - 1, began, until);
        let snapshot = (
            BTreeMap::from([(source.clone(), (1_u64, 40_u64))]),
            BTreeMap::from([((source.clone(), 2_u64), (lease(30, 40), 40_u64))]),
            vec![(host.clone(), lease(10, 20))],
            5_u64,
            BTreeMap::from([((0_u64, ada.clone(), host), (5_u64, 1_000_u64, 7_u64))]),
            none.clone(),
        );
        let mut machine = Machine::default();
        machine.restore(&stored::encode(1, &snapshot)).unwrap();
        // The first variant of a booking is a report: here of the open lease's end.
        let report = (
            0_u32,
            source,
            2_u64,
            Vec::<u8>::new(),
            vec![(2_u64, lease(30, 50))],
            none,
        );
        let _ = machine.apply(1, &stored::encode(1, &(report, 60_u64, Vec::<KernelId>::new())));
        let all = Selection {
            since_us: 0,
            until_us: u64::MAX,
            user: None,
        };
        let sums = machine.0.read().sums(&all, Detail::Nothing);
        assert_eq!(
            sums[0].1.sum,
            Sum {
                leases: 7,
                gpu_us: 1_060,
                waited_us: 9,
            }
        );
        assert_eq!(sums[0].1.rested_us, 0);
        // Format 2 stores a day as four numbers in a row.
        assert_eq!(stored::encode(2, &sums[0].1), stored::encode(2, &[7_u64, 1_060, 9, 0]));
    }
}
