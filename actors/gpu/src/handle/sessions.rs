//! The calls that only replicas make, for processes that stay on their GPUs between leases. They are no part of a release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{ASK_DEADLINE, Gpus};
use crate::actor::LEDGER;
use crate::awaited::Awaited;
use crate::ledger::{Loss, Prices, Standing, Wanted};
use crate::{Error, GpuDevice, Lease, LeaseId, LeaseRequest, Occupancy, message};

/// A device's actor gives up on its driver a little earlier.
const READ_WITHIN: Duration = Duration::from_millis(2_500);

impl Gpus {
    #[doc(hidden)]
    pub async fn lease_as(
        &self,
        standing: Standing,
        request: LeaseRequest,
        among: Option<BTreeSet<u32>>,
        prices: Prices,
    ) -> Result<Lease, Error> {
        let within = request.within.max(prices.host).saturating_add(ASK_DEADLINE);
        if prices != Prices::default() {
            let holder = request.holder.clone();
            self.tell_ledger(message::Ledger::Prices { holder, prices });
        }
        Awaited::ask(self.child(LEDGER)?, request, among, standing)?
            .wait(within)
            .await
    }

    /// As [`Self::release_keeping`], without an answer. The ledger hears of it before the caller's next request.
    #[doc(hidden)]
    pub fn give_back(&self, lease: LeaseId, stays: Vec<u32>) {
        let reply = ractor::concurrency::oneshot().0.into();
        self.tell_ledger(message::Ledger::Release { lease, stays, reply });
    }

    /// Says what a holder loses when it has to leave the devices that it has given back.
    #[doc(hidden)]
    pub fn note_loss(&self, holder: String, loss: Loss) {
        self.tell_ledger(message::Ledger::Risks { holder, loss });
    }

    /// Returns when [`Self::wanted`] would not.
    #[doc(hidden)]
    pub async fn spared(&self, holder: &str, of: &BTreeSet<u32>) {
        let mut watch = self.wanted.subscribe();
        let _ = watch
            .wait_for(|wanted| asked_of(&wanted.now, holder, of).next().is_none())
            .await;
    }

    /// Whether the holder's process may be the reason why one of these devices does not come clear for others.
    #[doc(hidden)]
    pub async fn is_in_the_way(&self, holder: &str, pid: u32, of: &BTreeSet<u32>) -> bool {
        let wanted: Vec<u32> = asked_of(&self.wanted.borrow().now, holder, of).collect();
        for index in wanted {
            let Ok(reading) = self.look(index, READ_WITHIN).await else {
                continue;
            };
            let bytes = reading
                .processes
                .iter()
                .find(|it| it.pid == pid)
                .and_then(|it| it.memory);
            let is_bare = self
                .card(index)
                .is_some_and(|card| bytes.is_some_and(|bytes| bytes <= card.room_for_context()));
            if reading.occupancy == Occupancy::Occupied && !is_bare {
                return true;
            }
        }
        false
    }

    /// Whether others get this device only when the process of its last holder has ended.
    #[doc(hidden)]
    pub fn has_one_context(&self, index: u32) -> bool {
        self.card(index).is_some_and(|card| card.room_for_context() == 0)
    }

    /// The pids on each of these devices. A device that cannot be read is left out.
    #[doc(hidden)]
    pub async fn processes_on(&self, devices: &BTreeSet<u32>) -> BTreeMap<u32, Vec<u32>> {
        let mut found = BTreeMap::new();
        for &index in devices {
            if let Ok(reading) = self.look(index, READ_WITHIN).await {
                found.insert(index, reading.processes.iter().map(|it| it.pid).collect());
            }
        }
        found
    }

    fn card(&self, index: u32) -> Option<&crate::nvml::Gpu> {
        self.cards
            .iter()
            .map(|card| &**card)
            .find(|card| card.description().device.index == index)
    }

    /// A ledger that restarts has forgotten all holders, and needs no news of them.
    pub(super) fn tell_ledger(&self, message: message::Ledger) {
        if let Ok(ledger) = self.child(LEDGER) {
            let _ = ledger.cast(message);
        }
    }
}

/// The devices among these that the holder has to leave.
pub(super) fn asked_of(wanted: &Wanted, holder: &str, of: &BTreeSet<u32>) -> impl Iterator<Item = u32> {
    let is_its = move |last: &Option<String>| last.as_deref().is_none_or(|last| last == holder);
    of.iter()
        .copied()
        .filter(move |device| wanted.get(device).is_some_and(is_its))
}
