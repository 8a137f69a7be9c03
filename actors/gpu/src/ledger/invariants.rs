//! The check that debug builds and tests make after each step.

use super::{GpuLedger, SlotState};
use crate::Health;

impl GpuLedger {
    /// What breaks an invariant, if anything does.
    pub(super) fn violation(&self) -> Option<String> {
        for (index, slot) in &self.slots {
            if slot.health != Health::Healthy && !matches!(slot.state, SlotState::Clearing { .. }) {
                return Some(format!("device {index} has failed and is {:?}", slot.state));
            }
            if let SlotState::Leased(id) = slot.state
                && !self.leases.get(&id).is_some_and(|held| held.devices.contains(index))
            {
                return Some(format!("device {index} is lent by lease {id}, which does not hold it"));
            }
        }
        for (id, held) in &self.leases {
            for device in &held.devices {
                match self.slots.get(device).map(|slot| &slot.state) {
                    Some(SlotState::Leased(by)) if by == id => {}
                    other => return Some(format!("lease {id} holds device {device}, which is {other:?}")),
                }
            }
        }
        let lent: usize = self.leases.values().map(|held| held.devices.len()).sum();
        (lent > self.slots.len()).then(|| format!("{lent} devices lent of {}", self.slots.len()))
    }
}
