//! Which holders are asked to give their devices to requests that wait. The ledger only asks, and ends no lease for that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::line::RETURNING_FACTOR;
use super::{GpuLedger, Held, Standing, Ticket, Waiting, small};
use crate::turns::{Recall, RunLimit, Urge, seconds};
use crate::{DeviceState, LeaseId, Terms};

/// Another host that has room has granted a request by then.
pub(super) const RECALL_AFTER: Duration = Duration::from_secs(1);
/// An interrupt costs more than a save point, so a request waits longer before it causes one.
const INTERRUPT_AFTER: Duration = Duration::from_secs(5);
/// A training that has not yielded by then may be far from its next save point, so the next one is asked too.
const YIELDS_WITHIN: Duration = Duration::from_secs(10);
/// A replica has ended any cell or work by then. Kernels of other languages do not listen.
const ENDS_WITHIN: Duration = Duration::from_secs(150);

/// The leases whose holders have news.
pub(crate) type Recalls = BTreeMap<LeaseId, Recall>;

/// A request's claim to the devices of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Claim {
    pub(super) by: Ticket,
    urge: Urge,
    since: Instant,
}

impl Claim {
    /// Whether the devices can be expected soon.
    pub(super) fn is_fresh(self, now: Instant) -> bool {
        let within = match self.urge {
            Urge::Turn => YIELDS_WITHIN,
            Urge::Limit => ENDS_WITHIN,
        };
        now < self.since + within
    }
}

impl GpuLedger {
    pub(crate) fn recalls(&self) -> Recalls {
        let recalls = self.leases.iter().map(|(&id, held)| {
            let (limit, urge) = (held.limit, held.claim.map(|claim| claim.urge));
            (id, Recall { limit, urge })
        });
        recalls.filter(|(_, recall)| *recall != Recall::default()).collect()
    }

    pub(crate) fn is_won(&self, lease: LeaseId) -> bool {
        self.leases.get(&lease).is_some_and(|held| held.is_won)
    }

    /// Decides all claims anew, so that a claim ends with its reason.
    pub(super) fn recall(&mut self, now: Instant) {
        self.apply_limits(now);
        let (mut claims, mut taken) = (BTreeMap::new(), BTreeSet::new());
        if self.leases.values().any(Held::can_be_recalled) {
            for waiting in self
                .line
                .iter()
                .filter(|it| it.affinity.is_none() && now >= it.since + RECALL_AFTER)
            {
                claims.extend(self.claims_of(waiting, &mut taken, now));
            }
        }
        for (id, held) in &mut self.leases {
            held.claim = claims.remove(id);
        }
    }

    /// The oldest leases have the devices that are not kept for short cells, so no later request brings a lease under that limit.
    fn apply_limits(&mut self, now: Instant) {
        let (rules, mut lent) = (&self.rules, 0);
        let for_long = small(self.slots.len()).saturating_sub(rules.short_gpus);
        for held in self.leases.values_mut() {
            lent += small(held.devices.len());
            let short = (lent > for_long).then_some(RunLimit::Short(rules.short_run));
            let limits = rules.longest_run.map(RunLimit::Longest).into_iter().chain(short);
            let limit = limits.min_by_key(|limit| limit.time());
            held.limit = limit.filter(|limit| now >= held.since + limit.time() / 2);
        }
    }

    /// A request claims leases only if they give it all its devices. `taken` has the devices on which requests before it count.
    fn claims_of(&self, waiting: &Waiting, taken: &mut BTreeSet<u32>, now: Instant) -> Vec<(LeaseId, Claim)> {
        let wanted = waiting.request.count as usize;
        let open: BTreeSet<u32> = self.suitable(waiting).filter(|it| !taken.contains(it)).collect();
        let mut devices: Vec<u32> = open
            .iter()
            .copied()
            .filter(|it| self.is_unlent(*it))
            .take(wanted)
            .collect();
        let useful = self
            .leases
            .iter()
            .filter(|(_, held)| held.devices.iter().any(|it| open.contains(it)));
        let mut leases: Vec<_> = useful
            .filter_map(|(&id, held)| Some((id, held, self.urge(held, waiting, now)?)))
            .collect();
        // The sort is stable, so ties go to the oldest lease.
        leases.sort_by_key(|(_, held, _)| {
            let used = Reverse(self.shares.used(&held.user, now));
            let is_preferred = |it| waiting.request.prefers.contains(&self.slots[it].installed.device.uuid);
            let costs_process = !held.devices.iter().any(is_preferred);
            (
                held.claim.is_none(),
                !held.is_offered,
                costs_process,
                used,
                held.devices.len(),
            )
        });
        let (mut claims, mut late) = (Vec::new(), 0);
        for (id, held, urge) in leases {
            if devices.len() - late >= wanted {
                break;
            }
            let since = held.claim.filter(|it| it.urge == urge).map_or(now, |it| it.since);
            let claim = Claim {
                by: waiting.ticket,
                urge,
                since,
            };
            let its = held.devices.iter().filter(|it| open.contains(it));
            if claim.is_fresh(now) {
                devices.extend(its.take(wanted + late - devices.len()));
            } else {
                late += its.clone().count();
                devices.extend(its);
            }
            claims.push((id, claim));
        }
        if devices.len() >= wanted {
            taken.extend(devices);
            return claims;
        }
        if wanted > 1 && !self.is_blocked(waiting, now) {
            taken.extend(open);
        }
        // Cells pass while a training is slow to yield. Its next save point must not be missed for that.
        claims.retain(|(id, claim)| claim.urge == Urge::Turn && self.leases[id].claim == Some(*claim));
        claims
    }

    pub(super) fn urge(&self, held: &Held, waiting: &Waiting, now: Instant) -> Option<Urge> {
        let returns = waiting.standing == Standing::Returning;
        // A cell stands in the lines of several hosts, and must not have a cell interrupted on each.
        let may_interrupt = waiting.request.terms == Terms::Firm && now >= waiting.since + INTERRUPT_AFTER;
        let limit = match returns {
            true => self.rules.longest_run.map(seconds),
            false => held.limit.map(RunLimit::time),
        };
        if may_interrupt && limit.is_some_and(|limit| now >= held.since + limit) {
            return Some(Urge::Limit);
        }
        let least = seconds(self.rules.least_run) * if returns { RETURNING_FACTOR } else { 1 };
        let comes_first = waiting.urgent_at(&self.rules) <= now
            || self.shares.used(&waiting.request.user, now) <= self.shares.used(&held.user, now);
        (held.is_offered && now >= held.since + least && comes_first).then_some(Urge::Turn)
    }

    /// Whether a device can be had without the end of a lease.
    pub(super) fn is_unlent(&self, device: u32) -> bool {
        matches!(
            self.slots[&device].device_state(),
            DeviceState::Free | DeviceState::Clearing
        )
    }
}

impl Held {
    pub(super) fn can_be_recalled(&self) -> bool {
        self.is_offered || self.limit.is_some()
    }
}
