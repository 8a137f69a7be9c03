//! The accounts as their group agrees on them, and the decisions about limits. Pure.

use std::collections::{BTreeMap, VecDeque};

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::users::{Limit, Person, Resource};
use nbos_protocol::{KernelId, NodeName, Refusal};
use serde::{Deserialize, Serialize};

use crate::sums::Total;

pub(crate) const DAY_US: u64 = 86_400_000_000;

/// A host that has not named a use for this long is taken for lost. Its ledger ends a lease after ten seconds without a renewal.
const SILENT_US: u64 = 15_000_000;

/// Leases that are kept one by one, and sums of a day that are kept of older ones: some 12 MB of a snapshot together.
const KEPT: usize = if cfg!(test) { 8 } else { 100_000 };

/// One start of a host's process.
pub(crate) type Source = (NodeName, u64);

/// A kernel's use of one host's GPUs, from its request on. Times are the host's, in Unix microseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Use {
    pub(crate) person: Person,
    pub(crate) kernel: KernelId,
    pub(crate) gpus: u32,
    /// Empty while the kernel waits.
    pub(crate) devices: Vec<u32>,
    pub(crate) asked_us: u64,
    pub(crate) began_us: u64,
    /// Its end, or when the host last named it.
    pub(crate) until_us: u64,
    /// The time in which its GPUs did no work, summed over them.
    pub(crate) rested_us: u64,
}

/// What a host has to tell. Uses have numbers that are unique within the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) source: Source,
    /// Counts the source's reports, so that a repeated one changes nothing.
    pub(crate) serial: u64,
    pub(crate) open: Vec<(u64, Use)>,
    pub(crate) ended: Vec<(u64, Use)>,
    pub(crate) stored: BTreeMap<KernelId, (Person, u64)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Booking {
    Report(Report),
    /// May the kernel ask its host for these GPUs?
    Gpus {
        source: Source,
        number: u64,
        wanted: Use,
        limits: Vec<Limit>,
    },
    /// May the kernel store so many bytes in all?
    Store {
        kernel: KernelId,
        person: Person,
        bytes: u64,
        limits: Vec<Limit>,
    },
    /// The book of a backup.
    Restore(Box<Book>),
}

/// An entry of the group's log: a booking, with what the proposing control node knew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) booking: Booking,
    pub(crate) at_us: u64,
    /// Kernels whose bytes count no more.
    pub(crate) deleted: Vec<KernelId>,
}

/// Yes, with a warning for the user where a limit is near; or why not.
pub(crate) type Verdict = Result<Option<String>, Refusal>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Book {
    /// The last report of each source, and when it came.
    pub(crate) serials: BTreeMap<Source, (u64, u64)>,
    /// With the time at which the group last heard of each.
    pub(crate) open: BTreeMap<(Source, u64), (Use, u64)>,
    pub(crate) ended: VecDeque<(NodeName, Use)>,
    /// How many leases came before the first of `ended`.
    pub(crate) folded: u64,
    /// Their sums, by the start of the day on which they ended.
    pub(crate) days: BTreeMap<(u64, Person, NodeName), Total>,
    pub(crate) stored: BTreeMap<KernelId, (Person, u64)>,
}

impl Book {
    pub(crate) fn apply(
        &mut self,
        Entry {
            booking,
            at_us,
            deleted,
        }: Entry,
    ) -> Verdict {
        for kernel in deleted {
            self.stored.remove(&kernel);
        }
        self.close_lost(at_us);
        match booking {
            Booking::Report(report) => {
                self.hear(report, at_us);
                Ok(None)
            }
            Booking::Restore(copy) => {
                self.add(*copy);
                Ok(None)
            }
            Booking::Gpus {
                source,
                number,
                wanted,
                limits,
            } => {
                let warning = self.judge(&limits, wanted.kernel, wanted.gpus.into(), at_us)?;
                self.open.entry((source, number)).or_insert((wanted, at_us));
                Ok(warning)
            }
            Booking::Store {
                kernel,
                person,
                bytes,
                limits,
            } => {
                // A session beyond a limit that was lowered has to be able to shrink.
                let grows = self.stored.get(&kernel).is_none_or(|(_, before)| bytes > *before);
                let warning = if grows {
                    self.judge(&limits, kernel, bytes, at_us)?
                } else {
                    None
                };
                self.stored.insert(kernel, (person, bytes));
                Ok(warning)
            }
        }
    }

    /// How much of a limit is in use. GPUs and bytes of the kernels that `counts` leaves out are about to be replaced, or are gone.
    pub(crate) fn used(&self, limit: &Limit, counts: impl Fn(KernelId) -> bool, now_us: u64) -> Option<u64> {
        match limit.resource {
            Resource::Gpus => {
                // A cell stands in the lines of several hosts and runs on one.
                let mut kernels = BTreeMap::new();
                for (open, heard_us) in self.open.values() {
                    if now_us < heard_us + SILENT_US && limit.covers(&open.person) && counts(open.kernel) {
                        let most = kernels.entry(open.kernel).or_insert(0);
                        *most = u64::from(open.gpus).max(*most);
                    }
                }
                Some(kernels.values().sum())
            }
            Resource::StoredBytes => {
                let own = self
                    .stored
                    .iter()
                    .filter(|(kernel, (person, _))| limit.covers(person) && counts(**kernel));
                Some(own.map(|(_, (_, bytes))| bytes).sum())
            }
            Resource::GpuSeconds => Some(self.gpu_us(limit, now_us.saturating_sub(7 * DAY_US)) / 1_000_000),
            Resource::Kernels | Resource::Memory => None,
        }
    }

    /// Whether a kernel may have so many GPUs or bytes. A refusal that no wait can end comes first.
    fn judge(&self, limits: &[Limit], kernel: KernelId, wanted: u64, now_us: u64) -> Verdict {
        let reached = |why: String| Err(ErrorCode::LimitReached.refusal(why));
        let (mut warning, mut wait) = (None, None);
        for limit in limits {
            let used = self.used(limit, |other| other != kernel, now_us).unwrap_or_default();
            let after = used.saturating_add(wanted);
            match limit.resource {
                Resource::Gpus if wanted > limit.most => {
                    return reached(format!("the cell asks for {}", limit.share(wanted)));
                }
                Resource::Gpus if after > limit.most => wait = Some(format!("other cells have {}", limit.share(used))),
                Resource::GpuSeconds if used >= limit.most => {
                    return reached(format!("{} are used", limit.share(used)));
                }
                Resource::GpuSeconds if limit.is_near(used) => warning = Some(limit.share(used)),
                Resource::StoredBytes if after > limit.most => {
                    return reached(format!("this would be {}", limit.share(after)));
                }
                Resource::StoredBytes if limit.is_near(after) => warning = Some(limit.share(after)),
                _ => {}
            }
        }
        match wait {
            Some(why) => Err(ErrorCode::LimitInUse.refusal(why)),
            None => Ok(warning.map(|share| format!("[{}] {share} are used\n", ErrorCode::LimitNear))),
        }
    }

    fn hear(&mut self, report: Report, at_us: u64) {
        let Report {
            source,
            serial,
            open,
            ended,
            stored,
        } = report;
        if self.serials.get(&source).is_some_and(|(last, _)| serial <= *last) {
            return;
        }
        self.serials.insert(source.clone(), (serial, at_us));
        self.stored.extend(stored);
        for (number, open) in open {
            self.open.insert((source.clone(), number), (open, at_us));
        }
        for (number, ended) in ended {
            self.open.remove(&(source.clone(), number));
            self.close(source.0.clone(), ended);
        }
        // The leases of a process have ended with it.
        let earlier = self
            .open
            .extract_if(.., |((host, life), _), _| *host == source.0 && *life != source.1);
        for (_, (lost, _)) in earlier.collect::<Vec<_>>() {
            self.close(source.0.clone(), lost);
        }
    }

    /// A host that is only cut off tells later how its leases ended, so they stay open for a day; they count up to its last report.
    fn close_lost(&mut self, now_us: u64) {
        let patience = |open: &Use| if open.devices.is_empty() { SILENT_US } else { DAY_US };
        let lost = self
            .open
            .extract_if(.., |_, (open, heard_us)| now_us > *heard_us + patience(open));
        for (((host, _), _), (lost, _)) in lost.collect::<Vec<_>>() {
            self.close(host, lost);
        }
        self.serials.retain(|_, (_, heard_us)| now_us <= *heard_us + DAY_US);
    }

    fn close(&mut self, host: NodeName, ended: Use) {
        if !ended.devices.is_empty() {
            self.ended.push_back((host, ended));
        }
        if self.ended.len() > KEPT
            && let Some((host, old)) = self.ended.pop_front()
        {
            self.folded += 1;
            let sum = old.total(0, u64::MAX);
            *self
                .days
                .entry((old.until_us / DAY_US * DAY_US, old.person, host))
                .or_default() += sum;
        }
        if self.days.len() > KEPT {
            // The oldest day joins day 0, so that the totals of all time stay.
            let oldest = self.days.extract_if(.., |(day, ..), _| *day > 0).next();
            if let Some(((_, person, host), sum)) = oldest {
                *self.days.entry((0, person, host)).or_default() += sum;
            }
        }
    }
}

#[cfg(test)]
#[path = "book_tests.rs"]
mod tests;
