//! What the book says of a stretch of time. Pure.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use nbos_protocol::NodeName;
use nbos_protocol::usage::UsageRecord;
use nbos_protocol::users::{Limit, Person};
use serde::{Deserialize, Serialize};

use crate::book::{Book, Use};

/// Records of one answer: about half a megabyte.
const PAGE: usize = 5_000;

/// Which leases are asked about. Times are Unix microseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub since_us: u64,
    pub until_us: u64,
    /// Of all users otherwise.
    pub user: Option<String>,
}

/// What sums are told apart by, besides person and host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Detail {
    Nothing,
    Kernel,
    Device,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SumKey {
    pub person: Person,
    pub host: NodeName,
    /// The kernel's id or the device's index; none too where only a day's sum is left.
    pub detail: Option<String>,
}

/// A lease and its wait count where it began; its GPU time counts as far as it lies in the stretch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sum {
    pub leases: u64,
    pub gpu_us: u64,
    pub waited_us: u64,
}

/// A [`Sum`] with the measures that came after it. Snapshots keep it, so a new field needs a new format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Total {
    pub sum: Sum,
    /// The part of `sum.gpu_us` in which the GPUs did no work.
    pub rested_us: u64,
}

impl AddAssign for Sum {
    fn add_assign(&mut self, other: Self) {
        self.leases += other.leases;
        self.gpu_us += other.gpu_us;
        self.waited_us += other.waited_us;
    }
}

impl AddAssign for Total {
    fn add_assign(&mut self, other: Self) {
        self.sum += other.sum;
        self.rested_us += other.rested_us;
    }
}

impl Use {
    pub(crate) fn total(&self, since_us: u64, until_us: u64) -> Total {
        let leases = u64::from(!self.devices.is_empty() && (since_us..until_us).contains(&self.began_us));
        let held_us = self.until_us.min(until_us).saturating_sub(self.began_us.max(since_us));
        let gpu_us = held_us * self.devices.len() as u64;
        // The book does not know when in a lease its GPUs rested, so a part of the lease gets its share.
        let whole_us = self.until_us.saturating_sub(self.began_us).max(1);
        let rested_us = u128::from(self.rested_us) * u128::from(held_us) / u128::from(whole_us);
        let waited_us = leases * self.began_us.saturating_sub(self.asked_us);
        Total {
            sum: Sum {
                leases,
                gpu_us,
                waited_us,
            },
            rested_us: u64::try_from(rested_us).unwrap_or(u64::MAX).min(gpu_us),
        }
    }
}

impl Selection {
    fn has(&self, person: &Person) -> bool {
        self.user.as_ref().is_none_or(|user| *user == person.name)
    }

    /// The part of a use that is asked about, if there is one.
    fn part(&self, of: &Use) -> Option<Total> {
        Some(of.total(self.since_us, self.until_us)).filter(|total| *total != Total::default() && self.has(&of.person))
    }
}

impl Book {
    /// Leases that go on count up to their host's last report.
    pub(crate) fn sums(&self, selection: &Selection, detail: Detail) -> Vec<(SumKey, Total)> {
        let mut sums: BTreeMap<(&Person, &NodeName, Option<String>), Total> = BTreeMap::new();
        for ((day, person, host), sum) in &self.days {
            if (selection.since_us..selection.until_us).contains(day) && selection.has(person) {
                *sums.entry((person, host, None)).or_default() += *sum;
            }
        }
        for (host, lease) in self.uses() {
            let Some(mut total) = selection.part(lease) else {
                continue;
            };
            let details = match detail {
                Detail::Nothing => vec![None],
                Detail::Kernel => vec![Some(lease.kernel.to_string())],
                Detail::Device => lease.devices.iter().map(|index| Some(index.to_string())).collect(),
            };
            total.sum.gpu_us /= details.len() as u64;
            total.rested_us /= details.len() as u64;
            for detail in details {
                *sums.entry((&lease.person, host, detail)).or_default() += total;
            }
        }
        let key = |(person, host, detail): (&Person, &NodeName, _)| SumKey {
            person: person.clone(),
            host: host.clone(),
            detail,
        };
        sums.into_iter().map(|(parts, sum)| (key(parts), sum)).collect()
    }

    /// The next leases that have ended, after the one with this number.
    pub(crate) fn records(&self, selection: &Selection, after: u64) -> Vec<UsageRecord> {
        let seconds = |micros: u64| micros as f64 / 1e6;
        let numbered = (self.folded + 1..).zip(&self.ended);
        let wanted = numbered.filter(|(number, (_, lease))| *number > after && selection.part(lease).is_some());
        let records = wanted.take(PAGE).map(|(number, (host, lease))| UsageRecord {
            number,
            user: lease.person.name.clone(),
            kernel: lease.kernel.to_string(),
            host: host.to_string(),
            devices: lease.devices.clone(),
            asked: seconds(lease.asked_us),
            began: seconds(lease.began_us),
            ended: seconds(lease.until_us),
        });
        records.collect()
    }

    /// GPU time that counts against a limit.
    pub(crate) fn gpu_us(&self, limit: &Limit, since_us: u64) -> u64 {
        let days = self.days.iter().rev().take_while(|((day, ..), _)| *day >= since_us);
        let days = days
            .filter(|((_, person, _), _)| limit.covers(person))
            .map(|(_, total)| total.sum.gpu_us);
        let leases = self
            .uses()
            .filter(|(_, lease)| lease.until_us > since_us && limit.covers(&lease.person));
        days.chain(leases.map(|(_, lease)| lease.total(since_us, u64::MAX).sum.gpu_us))
            .sum()
    }

    fn uses(&self) -> impl Iterator<Item = (&NodeName, &Use)> {
        let open = self.open.iter().map(|(((host, _), _), (open, _))| (host, open));
        self.ended.iter().map(|(host, ended)| (host, ended)).chain(open)
    }
}
