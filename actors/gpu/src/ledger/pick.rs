//! Which devices a request gets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{Loss, QUARANTINE_AFTER, Slot, SlotState, Waiting};
use crate::Health;

/// A device that is being cleared is worth this wait. A holder takes its copies away in milliseconds, and a process that ends has let go of
/// its devices some hundred milliseconds later.
pub(super) const WORTH: Duration = Duration::from_millis(400);

/// The last holder has this long to leave a device before an occupant gets it as it is.
const STUCK_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Pick {
    /// These, ordered by index.
    Now(Vec<u32>),
    /// The request has to wait, and these devices are to be vacated for it.
    Later { vacate: Vec<u32> },
}

/// How good a device is for a request, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The holder had it last, and may have something there yet.
    Own,
    /// CUDA runs there in the holder's process, which would have to be replaced for another device.
    Preferred,
    Free,
    /// Comes free by itself in a moment.
    Clearing,
    /// Others have left copies there.
    Kept,
    /// The last holder takes longer than a moment to leave, which is still cheaper than the loss of another holder.
    Late,
    /// The last holder loses something when it has to leave.
    Costly(Loss),
    /// The ledger cannot tell when it comes free.
    Slow,
}

/// What has to happen before the request can have the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ready {
    Now,
    OnceVacated,
    OnceClear,
}

/// The best devices for a request. Of equal ones the smallest that suffice come first, so that larger ones stay free for those who need
/// them, and of devices with copies those that were given back first. Devices in `reserved` are for requests before it.
pub(super) fn pick(slots: &BTreeMap<u32, Slot>, waiting: &Waiting, reserved: &BTreeSet<u32>, now: Instant) -> Pick {
    let (request, until) = (&waiting.request, waiting.until);
    let wanted = request.count as usize;
    let mut candidates: Vec<_> = slots
        .iter()
        .filter(|(index, slot)| slot.health == Health::Healthy && waiting.suits(slot) && !reserved.contains(index))
        .filter_map(|(&index, slot)| {
            let is_preferred = request.prefers.contains(&slot.installed.device.uuid);
            let (rank, ready, since) = judge(slot, &request.holder, is_preferred, (now, until))?;
            Some((rank, ready, since, slot.installed.memory, index))
        })
        .collect();
    candidates.sort_unstable();
    candidates.truncate(wanted);
    if candidates.len() == wanted && candidates.iter().all(|(_, ready, ..)| *ready == Ready::Now) {
        let mut devices: Vec<u32> = candidates.into_iter().map(|(.., index)| index).collect();
        devices.sort_unstable();
        return Pick::Now(devices);
    }
    let to_vacate = candidates
        .into_iter()
        .filter(|(_, ready, ..)| *ready == Ready::OnceVacated);
    Pick::Later {
        vacate: to_vacate.map(|(.., index)| index).collect(),
    }
}

/// The devices of an occupant, once one of them is stuck and no other holder uses the rest.
pub(super) fn pick_occupied(slots: &BTreeMap<u32, Slot>, waiting: &Waiting, now: Instant) -> Pick {
    let (mut ready, mut vacate, mut is_stuck) = (Vec::new(), Vec::new(), false);
    for (&index, slot) in slots
        .iter()
        .filter(|(_, slot)| slot.health == Health::Healthy && waiting.suits(slot))
    {
        match &slot.state {
            SlotState::Clearing { since, .. } if now >= *since + STUCK_AFTER => {
                is_stuck = true;
                ready.push(index);
            }
            SlotState::Kept { holder, .. } if *holder != waiting.request.holder => vacate.push(index),
            SlotState::Free | SlotState::Kept { .. } => ready.push(index),
            SlotState::Clearing { .. } | SlotState::Leased(_) => {}
        }
    }
    match is_stuck {
        true if ready.len() == waiting.request.count as usize => Pick::Now(ready),
        true => Pick::Later { vacate },
        false => Pick::Later { vacate: Vec::new() },
    }
}

fn judge(
    slot: &Slot,
    asks: &str,
    is_preferred: bool,
    (now, until): (Instant, Instant),
) -> Option<(Rank, Ready, Option<Instant>)> {
    // Another device is free before the wait for this one would be over in vain.
    let can_wait = |since: Instant| since + WORTH <= until;
    let or_preferred = |since, rank| match is_preferred && can_wait(since) {
        true => Rank::Preferred,
        false => rank,
    };
    Some(match &slot.state {
        SlotState::Kept { holder, .. } if holder == asks => (Rank::Own, Ready::Now, None),
        SlotState::Clearing { holder, .. } if holder.as_deref() == Some(asks) => (Rank::Own, Ready::Now, None),
        SlotState::Free if is_preferred => (Rank::Preferred, Ready::Now, None),
        SlotState::Free => (Rank::Free, Ready::Now, None),
        SlotState::Kept { since, .. } if slot.loss > Loss::Nothing => {
            (Rank::Costly(slot.loss), Ready::OnceVacated, Some(*since))
        }
        SlotState::Kept { since, .. } => (or_preferred(now, Rank::Kept), Ready::OnceVacated, Some(*since)),
        SlotState::Clearing { since, .. } if now < *since + WORTH => {
            (or_preferred(*since, Rank::Clearing), Ready::OnceClear, Some(*since))
        }
        SlotState::Clearing { since, .. } if now < *since + QUARANTINE_AFTER => {
            (Rank::Late, Ready::OnceClear, Some(*since))
        }
        SlotState::Clearing { since, .. } => (Rank::Slow, Ready::OnceClear, Some(*since)),
        SlotState::Leased(_) => return None,
    })
}
