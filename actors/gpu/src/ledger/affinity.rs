//! A request weighs the wait for its own devices against the price of others.
//!
//! CUDA ties a process to its first devices, so others cost a new process. The ledger cannot know when a lease ends. A request therefore
//! waits at most as long as the change would take, which at worst doubles its delay. A lease that is already much older is likely to last, and
//! is not waited for.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{GpuLedger, Loss, Slot, SlotState, VACATE_WITHIN, Waiting};
use crate::Health;

/// A lease is not waited for when it has lasted so many times the price.
const LASTING: u32 = 2;

/// The time that a holder's cell loses on other devices than those that it prefers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Prices {
    /// On other devices of this host.
    pub device: Duration,
    /// On another host.
    pub host: Duration,
}

impl GpuLedger {
    /// Decides for how long a new request takes only its own devices.
    pub(super) fn weigh(&mut self, now: Instant, waiting: &mut Waiting) {
        let prices = self.prices.remove(&waiting.request.holder).unwrap_or_default();
        let Some(own) = own_slots(&self.slots, waiting).filter(|_| prices != Prices::default()) else {
            return;
        };
        let lease_age = |slot: &&Slot| match slot.state {
            SlotState::Leased(lease) => self.leases.get(&lease).map(|held| now - held.since),
            SlotState::Free | SlotState::Kept { .. } | SlotState::Clearing { .. } => None,
        };
        let age = own.iter().filter_map(lease_age).max();
        let patience = |price: Duration| Some(price).filter(|price| age.unwrap_or_default() < *price * LASTING);
        let (within, for_device) = (waiting.request.within, patience(prices.device));
        if within.is_zero() {
            // The holder asks the other hosts only after a refusal.
            if age.is_some() && for_device.is_some() {
                waiting.until = now;
            }
            waiting.until = waiting.until.max(now + patience(prices.host).unwrap_or_default());
            waiting.affinity = for_device.map(|time| now + time);
        } else {
            // A request must not fail beside a free device.
            waiting.affinity = for_device.map(|time| now + time.min(within.saturating_sub(VACATE_WITHIN) / 2));
        }
    }

    /// Lets requests take any device when their own are no longer worth the wait.
    pub(super) fn end_affinities(&mut self, now: Instant) {
        for waiting in self.line.iter_mut() {
            if waiting
                .affinity
                .is_some_and(|until| until <= now || own_slots(&self.slots, waiting).is_none())
            {
                waiting.affinity = None;
            }
        }
    }
}

/// The preferred devices, if they are all that the request needs, and if it can have them without a loss for another holder.
fn own_slots<'a>(slots: &'a BTreeMap<u32, Slot>, waiting: &Waiting) -> Option<Vec<&'a Slot>> {
    let request = &waiting.request;
    let can_come = |slot: &Slot| match &slot.state {
        SlotState::Free | SlotState::Leased(_) => true,
        SlotState::Kept { holder, .. } => *holder == request.holder || slot.loss == Loss::Nothing,
        SlotState::Clearing { reported, .. } => !reported && slot.loss == Loss::Nothing,
    };
    let own: Vec<&Slot> = slots
        .values()
        .filter(|slot| request.prefers.contains(&slot.installed.device.uuid))
        .filter(|slot| slot.health == Health::Healthy && waiting.suits(slot) && can_come(slot))
        .collect();
    (own.len() == request.count as usize && own.len() == request.prefers.len()).then_some(own)
}
