//! Where one device stands in its round from lease to lease.

use std::time::{Duration, Instant};

use crate::{Device, DeviceState, Health, LeaseId, Vacated};

/// A cell that was refused asks again within a second, and that is still the same wait.
const GIVE_UP_AFTER: Duration = Duration::from_millis(1_500);

/// A device of the host, as it was found.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Installed {
    pub(crate) device: Device,
    /// Bytes.
    pub(crate) memory: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Slot {
    pub(super) installed: Installed,
    pub(super) health: Health,
    pub(super) state: SlotState,
    pub(super) vacated: Vacated,
    pub(super) loss: Loss,
    /// The device is being vacated, and no request has needed it since then.
    pub(super) unneeded_since: Option<Instant>,
    /// The device went to an occupant without having been seen clear, so earlier holders may have memory there too.
    pub(super) is_mixed: bool,
}

/// The price that a holder pays when it has to leave a device, lowest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Loss {
    /// The holder has only copies there.
    #[default]
    Nothing,
    /// The holder's process is suspended or replaced.
    Process,
    /// The holder's process has variables or work that no other process would have.
    Contents,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum SlotState {
    Free,
    Leased(LeaseId),
    /// Given back, with copies of its last holder's memory on it.
    Kept {
        lease: LeaseId,
        holder: String,
        since: Instant,
    },
    Clearing {
        /// What it is to be cleared of.
        lease: LeaseId,
        /// Who held it: may have it back as it is, its memory is its own. Unknown after a restart of the ledger.
        holder: Option<String>,
        since: Instant,
        look_at: Instant,
        reported: bool,
        /// Another holder needs it.
        vacates: bool,
    },
}

impl Slot {
    /// Its last holder has to take away what it had left there.
    pub(super) fn clear_for_others(&mut self, now: Instant) {
        if let SlotState::Kept { lease, holder, .. } = &self.state {
            self.state = SlotState::Clearing {
                lease: *lease,
                holder: Some(holder.clone()),
                since: now,
                look_at: now,
                reported: false,
                vacates: true,
            };
            self.vacated.times += 1;
        }
    }

    /// Gives up vacating a device that no request has needed for a while. Its holder keeps what it has there.
    pub(super) fn note_need(&mut self, is_needed: bool, now: Instant) {
        let since = self.unneeded_since.take().unwrap_or(now);
        if let SlotState::Clearing {
            lease,
            holder: Some(holder),
            vacates: true,
            ..
        } = &self.state
            && self.health == Health::Healthy
            && !is_needed
        {
            if now < since + GIVE_UP_AFTER {
                self.unneeded_since = Some(since);
            } else {
                self.state = SlotState::Kept {
                    lease: *lease,
                    holder: holder.clone(),
                    since: now,
                };
            }
        }
    }

    pub(super) fn device_state(&self) -> DeviceState {
        match (&self.health, &self.state) {
            (Health::Failed { .. }, _) => DeviceState::Failed,
            (Health::Healthy, SlotState::Free | SlotState::Kept { .. }) => DeviceState::Free,
            (Health::Healthy, SlotState::Leased(_)) => DeviceState::Leased,
            (Health::Healthy, SlotState::Clearing { reported: false, .. }) => DeviceState::Clearing,
            (Health::Healthy, SlotState::Clearing { reported: true, .. }) => DeviceState::Quarantined,
        }
    }
}
