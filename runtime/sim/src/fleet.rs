//! Hosts that are ordered when they are needed and take a while to come.

use nbos_trace::Random;

use crate::costs::Costs;
use crate::run::Provisioned;

/// Which hosts there are. What is on them is the policy's business.
///
/// A host is paid for from its order until it is given back. It comes after a time from the normal distribution; a host that has been
/// empty for `host_keep` goes. There are never more than the limit, those that are to come included.
#[derive(Debug)]
pub(crate) struct Fleet {
    most: usize,
    costs: Costs,
    random: Random,
    /// When each was ordered, in that order; none once it is gone.
    hosts: Vec<Option<u64>>,
    here: usize,
    coming: usize,
    /// GPUs of the host that comes last which nobody waits for yet.
    unclaimed: u8,
    provisioned: Vec<Provisioned>,
}

/// A host that was ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ordered {
    pub(crate) host: u32,
    pub(crate) comes_us: u64,
}

impl Fleet {
    pub(crate) fn new(costs: &Costs, most: u32, seed: u64) -> Self {
        Self {
            most: most.max(1) as usize,
            costs: *costs,
            random: Random::new(seed),
            hosts: Vec::new(),
            here: 0,
            coming: 0,
            unclaimed: 0,
            provisioned: Vec::new(),
        }
    }

    /// A cell waits for room for so many GPUs: orders a host unless one that comes has room for it too, or there are too many.
    pub(crate) fn expect(&mut self, now_us: u64, gpus: u8) -> Option<Ordered> {
        if gpus <= self.unclaimed {
            self.unclaimed -= gpus;
            return None;
        }
        if self.here + self.coming >= self.most {
            return None;
        }
        self.unclaimed = self.costs.host_gpus() - gpus;
        self.coming += 1;
        self.hosts.push(Some(now_us));
        let deviation = self.random.normal() * self.costs.host_start_deviation_us as f64;
        let takes = (self.costs.host_start_us as f64 + deviation).max(0.0).round() as u64;
        Some(Ordered {
            host: self.hosts.len() as u32 - 1,
            comes_us: now_us + takes,
        })
    }

    /// A host that was ordered is there.
    pub(crate) fn came(&mut self) {
        self.coming -= 1;
        self.here += 1;
        if self.coming == 0 {
            self.unclaimed = 0;
        }
    }

    pub(crate) fn are_any_coming(&self) -> bool {
        self.coming > 0
    }

    /// Whether a host has not gone yet.
    pub(crate) fn has(&self, host: u32) -> bool {
        self.hosts[host as usize].is_some()
    }

    pub(crate) fn give_back(&mut self, now_us: u64, host: u32) {
        if let Some(from_us) = self.hosts[host as usize].take() {
            self.here -= 1;
            self.pay(from_us, now_us);
        }
    }

    /// What was paid for until the end.
    pub(crate) fn provisioned(mut self, end_us: u64) -> Vec<Provisioned> {
        for from_us in std::mem::take(&mut self.hosts).into_iter().flatten() {
            self.pay(from_us, end_us.max(from_us));
        }
        self.provisioned
    }

    fn pay(&mut self, from_us: u64, to_us: u64) {
        self.provisioned.push(Provisioned {
            from_us,
            to_us,
            gpus: u32::from(self.costs.host_gpus()),
        });
    }
}
