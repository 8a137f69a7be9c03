//! The devices that holders have to leave, as the ledger publishes them.
//!
//! Copies that are smaller than a CUDA context count as clear at the first look. Their holder must drop them all the same, although the
//! need may be over before its task wakes. So the last need of each device is kept.

use std::collections::BTreeMap;

use crate::ledger::Wanted;

#[derive(Clone, Debug, Default)]
pub(crate) struct Demand {
    pub(crate) now: Wanted,
    pub(crate) version: u64,
    /// The last version in which each device was wanted, and from whom.
    last: BTreeMap<u32, (u64, Option<String>)>,
}

impl Demand {
    /// Returns whether that is a change.
    pub(crate) fn set(&mut self, wanted: Wanted) -> bool {
        if self.now == wanted {
            return false;
        }
        self.version += 1;
        for (device, holder) in &wanted {
            self.last.insert(*device, (self.version, holder.clone()));
        }
        self.now = wanted;
        true
    }

    /// The devices that were wanted in this version or a later one.
    pub(crate) fn since(&self, version: u64) -> Wanted {
        let recent = self.last.iter().filter(|(_, (at, _))| *at >= version);
        recent.map(|(device, (_, holder))| (*device, holder.clone())).collect()
    }
}
