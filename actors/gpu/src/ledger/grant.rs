//! Serves the line with the devices that are free.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::pick::{Pick, pick, pick_occupied};
use super::recall::RECALL_AFTER;
use super::{Action, CONDITIONAL_TERM, GpuLedger, Held, LEASE_TERM, Loss, SlotState, Standing, Waiting};
use crate::turns::seconds;
use crate::{Lease, LeaseId, LeaseRequest, Terms};

/// Most cells have ended by then. A large request waits for a younger lease with the devices that it has collected.
const BLOCKS_AFTER: Duration = Duration::from_secs(5);

impl GpuLedger {
    /// Serves the line in its order. A request that must wait reserves the devices that suit it, unless it is blocked.
    pub(super) fn grant(&mut self, now: Instant, actions: &mut Vec<Action>) {
        while let Some((served, devices)) = self.next_grant(now) {
            self.lend(now, served, devices, actions);
        }
        if self.line.len() > 0 {
            // The first look finds a device clear whose last holder is gone.
            self.look_again(now, actions);
        }
    }

    fn next_grant(&mut self, now: Instant) -> Option<(Waiting, Vec<u32>)> {
        self.line.sort(&self.shares, &self.rules, now);
        self.recall(now);
        let mut reserved = BTreeSet::new();
        for position in 0..self.line.len() {
            let waiting = self
                .line
                .iter()
                .nth(position)
                .filter(|_| reserved.len() < self.slots.len())?;
            match pick(&self.slots, waiting, &reserved, now) {
                Pick::Now(devices) => return Some((waiting.clone(), devices)),
                Pick::Later { .. } if self.is_blocked(waiting, now) => {}
                Pick::Later { vacate } => {
                    let coming = self
                        .suitable(waiting)
                        .filter(|it| reserved.insert(*it) && self.is_unlent(*it));
                    if coming.count() >= waiting.request.count as usize {
                        self.line.promise(waiting.ticket, now);
                    }
                    self.clear_for_others(now, &vacate);
                }
            }
        }
        None
    }

    /// Whether a request for several devices waits for a long cell or a broken device anyway, so that others may pass it. The leases of
    /// those who pass count only when they are very long, so the request does not starve.
    pub(super) fn is_blocked(&self, waiting: &Waiting, now: Instant) -> bool {
        // The cell to which a training has yielded begins after the training's request.
        let before = match waiting.standing {
            Standing::Returning => waiting.urgent_at(&self.rules),
            Standing::Outside | Standing::Occupant => waiting.since,
        };
        let may_come = |device: &u32| match self.slots[device].state {
            SlotState::Leased(lease) => {
                let held = &self.leases[&lease];
                let yields = held
                    .claim
                    .map_or_else(|| self.urge(held, waiting, now).is_some(), |it| it.is_fresh(now));
                // No GPU idles without an end behind a cell that has passed. Each round is longer, so one outlasts the cells.
                let round = held.since.saturating_duration_since(waiting.since) + 2 * seconds(self.rules.overtake);
                held.since > before && now < held.since + round || now < held.since + BLOCKS_AFTER || yields
            }
            _ => self.is_unlent(*device),
        };
        let wanted = waiting.request.count as usize;
        wanted > 1 && self.suitable(waiting).filter(may_come).count() < wanted
    }

    /// The holder and the size of the request that keeps free devices from this holder's request.
    pub(crate) fn kept_for(&self, holder: &str, now: Instant) -> Option<(String, u32)> {
        let (position, own) = self.line.place(holder)?;
        let keeps = |other: &&Waiting| {
            let mut unlent = self.suitable(own).filter(|it| self.is_unlent(*it));
            other.request.count > 1 && !self.is_blocked(other, now) && unlent.any(|it| other.suits(&self.slots[&it]))
        };
        let other = &self.line.iter().take(position - 1).find(keeps)?.request;
        Some((other.holder.clone(), other.count))
    }

    /// The next time at which the line may move without an event.
    pub(super) fn next_review(&self, now: Instant) -> Option<Instant> {
        let largest = self.line.iter().map(|it| it.request.count).max()?;
        let blocks = self
            .leases
            .values()
            .filter(|_| largest > 1)
            .map(|it| it.since + BLOCKS_AFTER);
        let urgent = self
            .line
            .iter()
            .filter(|_| largest > 1)
            .map(|it| it.urgent_at(&self.rules));
        let recalls = self
            .leases
            .values()
            .any(Held::can_be_recalled)
            .then(|| now + RECALL_AFTER);
        blocks.chain(urgent).chain(recalls).filter(|at| *at > now).min()
    }

    pub(super) fn suitable(&self, waiting: &Waiting) -> impl Iterator<Item = u32> {
        self.slots
            .iter()
            .filter(|(_, slot)| waiting.suits(slot))
            .map(|(index, _)| *index)
    }

    /// Serves occupants out of turn where the line would otherwise stand still.
    pub(super) fn grant_to_occupants(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let occupants = self.line.iter().filter(|it| it.standing == Standing::Occupant);
        for waiting in occupants.cloned().collect::<Vec<_>>() {
            match pick_occupied(&self.slots, &waiting, now) {
                Pick::Now(devices) => {
                    for (_, slot) in self.slots.iter_mut().filter(|(index, _)| devices.contains(index)) {
                        slot.is_mixed |= matches!(&slot.state, SlotState::Clearing { holder, .. } if holder.as_ref() != Some(&waiting.request.holder));
                    }
                    self.lend(now, waiting, devices, actions);
                }
                Pick::Later { vacate } => self.clear_for_others(now, &vacate),
            }
        }
    }

    fn clear_for_others(&mut self, now: Instant, devices: &[u32]) {
        for index in devices {
            let slot = self.slots.get_mut(index).expect("invariant: picked from the slots");
            slot.clear_for_others(now);
        }
    }

    fn lend(&mut self, now: Instant, served: Waiting, devices: Vec<u32>, actions: &mut Vec<Action>) {
        self.line.serve(&served, now);
        self.shares.take(&served.request.user, served.request.count, now);
        let LeaseRequest {
            holder,
            user,
            epoch,
            terms,
            ..
        } = served.request;
        self.last_lease = LeaseId(self.last_lease.0 + 1);
        let id = self.last_lease;
        let deadline = now
            + match terms {
                Terms::Firm => LEASE_TERM,
                Terms::Conditional => CONDITIONAL_TERM,
            };
        let mut granted = Vec::new();
        for index in &devices {
            let slot = self.slots.get_mut(index).expect("invariant: picked from the slots");
            (slot.state, slot.loss) = (SlotState::Leased(id), Loss::Nothing);
            granted.push(slot.installed.device.clone());
        }
        let held = Held {
            holder,
            user,
            is_offered: false,
            is_won: served.is_won,
            limit: None,
            claim: None,
            epoch,
            devices,
            since: now,
            deadline,
        };
        self.leases.insert(id, held);
        let lease = Lease {
            id,
            devices: granted,
            deadline,
        };
        actions.push(Action::Granted(served.ticket, lease));
    }
}
