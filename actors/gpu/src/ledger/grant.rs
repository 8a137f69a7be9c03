//! Serves the line with the devices that are free.

use std::collections::BTreeSet;
use std::time::Instant;

use super::pick::{Pick, pick, pick_occupied};
use super::{Action, CONDITIONAL_TERM, GpuLedger, Held, LEASE_TERM, Loss, SlotState, Standing, Waiting};
use crate::{Lease, LeaseId, LeaseRequest, Terms};

impl GpuLedger {
    /// Serves the line from its head until a request must wait.
    pub(super) fn grant(&mut self, now: Instant, actions: &mut Vec<Action>) {
        while let Some(head) = self.line.head() {
            match pick(&self.slots, head, &BTreeSet::new(), now) {
                Pick::Now(devices) => {
                    let served = self.line.serve_head().expect("invariant: just seen");
                    self.lend(now, served, devices, actions);
                }
                Pick::Later { vacate } => {
                    let reserved = self.slots.iter().filter(|(_, slot)| head.suits(slot));
                    let reserved = reserved.map(|(index, _)| *index).collect();
                    self.clear_for_others(now, &vacate);
                    self.grant_behind(now, reserved, actions);
                    // The first look finds a device clear whose last holder is gone.
                    return self.look_again(now, actions);
                }
            }
        }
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
                    self.line.take_out(|it| it.ticket == waiting.ticket);
                    self.lend(now, waiting, devices, actions);
                }
                Pick::Later { vacate } => self.clear_for_others(now, &vacate),
            }
        }
    }

    /// Lends the devices that no earlier request can use, so that a cell which waits for one model does not idle the others.
    fn grant_behind(&mut self, now: Instant, mut reserved: BTreeSet<u32>, actions: &mut Vec<Action>) {
        if reserved.len() == self.slots.len() {
            return;
        }
        let mut behind: Vec<Waiting> = self.line.iter().cloned().collect();
        behind.sort_unstable_by_key(|waiting| waiting.ticket);
        for waiting in behind {
            match pick(&self.slots, &waiting, &reserved, now) {
                Pick::Now(devices) => {
                    self.line.take_out(|it| it.ticket == waiting.ticket);
                    self.lend(now, waiting, devices, actions);
                }
                Pick::Later { vacate } => {
                    self.clear_for_others(now, &vacate);
                    let suit = self.slots.iter().filter(|(_, slot)| waiting.suits(slot));
                    reserved.extend(suit.map(|(index, _)| *index));
                }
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
        let LeaseRequest {
            holder, epoch, terms, ..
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
