//! Keeps a majority of each kernel's replicas off any one machine, and then off any one zone. Pure; ties are broken by name.
//!
//! Policies know only hosts. Their choices are corrected here, so that the rule holds for an embedder's policy too.

use std::cell::LazyCell;

use nbos_control::internal::Crowding;
use nbos_control::{Duty, HostLoad, KernelRecord};
use nbos_mesh::NodeName;
use nbos_policy::{Need, Why};

use crate::choice::{Cluster, lacks_gpus, need_in};

/// The only host of a machine draws a replica of every kernel, so it takes none when less than this part of its memory is free.
const FREE_PART: u64 = 5;

impl Cluster<'_> {
    /// Corrects the hosts of a new kernel. The first one stays, because it runs the cells.
    pub(crate) fn spread(&self, hosts: &mut [NodeName], need: Need) {
        while let Some((index, to)) = self.best_swap(hosts, need, |host| *host != hosts[0]) {
            hosts[index] = to;
        }
    }

    /// Corrects the target of a policy's move. None for a move that is not worth its crowding.
    pub(crate) fn steer(&self, kernel: &KernelRecord, from: &NodeName, to: NodeName, why: Why) -> Option<NodeName> {
        match why {
            // A cell waits for the GPUs of this host. Another replica makes way when the cell runs.
            Why::Room => Some(to),
            Why::Foresight => {
                let now = self.crowding_after(kernel, from, from);
                (now.is_none() || self.crowding_after(kernel, from, &to) <= now).then_some(to)
            }
            Why::Repair | Why::Drain => {
                let hosts = Vec::from_iter(hosts_after(kernel, from, &to).cloned());
                let better = self.best_swap(&hosts, self.need_of(kernel), |host| *host == to);
                Some(better.map_or(to, |(_, better)| better))
            }
        }
    }

    /// The source and the target of the move that lowers a kernel's crowding most. The replicas on the hosts `kept` stay.
    pub(crate) fn relief(&self, kernel: &KernelRecord, kept: &[NodeName]) -> Option<(NodeName, NodeName)> {
        let hosts = Vec::from_iter(kernel.replicas.iter().map(|it| it.host.clone()));
        if kernel.moving.is_some() || !hosts.iter().all(|host| self.serves(host)) {
            return None;
        }
        let (index, to) = self.best_swap(&hosts, self.need_of(kernel), |host| !kept.contains(host))?;
        Some((hosts[index].clone(), to))
    }

    pub(crate) fn crowding_after(&self, kernel: &KernelRecord, from: &NodeName, to: &NodeName) -> Option<Crowding> {
        let known = self.locations.differ().then_some(self.locations)?;
        known.crowding(hosts_after(kernel, from, to))
    }

    /// Among equal swaps, the last host goes, for one with the kernel's GPUs and few replicas.
    fn best_swap(
        &self,
        hosts: &[NodeName],
        need: Need,
        may_go: impl Fn(&NodeName) -> bool,
    ) -> Option<(usize, NodeName)> {
        let before = self.locations.crowding(hosts)?;
        if before.machines == 0 && (before.zones == 0 || !self.locations.has_zones()) {
            return None;
        }
        let has_gpus = |host: &NodeName| lacks_gpus(self, need, host).is_none();
        let has_room = |load: &HostLoad| load.memory_available >= need.memory.max(load.memory / FREE_PART);
        let is_open = |host: &&NodeName| {
            !hosts.contains(host) && self.serves(host) && self.loads.get(*host).is_some_and(has_room)
        };
        let replicas = LazyCell::new(|| self.state.replicas_by_host());
        let mut swaps = Vec::new();
        for (index, from) in hosts.iter().enumerate().rev().filter(|(_, host)| may_go(host)) {
            for to in self.up.iter().filter(is_open) {
                let after = || hosts.iter().map(|host| if host == from { to } else { host });
                if let Some(crowding) = self.locations.crowding(after())
                    && crowding < before
                    && after().any(has_gpus)
                {
                    swaps.push(((crowding, !has_gpus(to), replicas.get(to).copied()), index, to));
                }
            }
        }
        let (_, index, to) = swaps.into_iter().min_by_key(|(rank, ..)| *rank)?;
        Some((index, to.clone()))
    }

    pub(crate) fn serves(&self, host: &NodeName) -> bool {
        self.up.contains(host) && self.state.hosts.get(host).is_some_and(|it| it.duty == Duty::Serving)
    }

    fn need_of(&self, kernel: &KernelRecord) -> Need {
        need_in(self.state, &self.state.spec_of(kernel))
    }
}

fn hosts_after<'a>(kernel: &'a KernelRecord, from: &NodeName, to: &'a NodeName) -> impl Iterator<Item = &'a NodeName> {
    kernel
        .replicas
        .iter()
        .map(move |it| if it.host == *from { to } else { &it.host })
}

#[cfg(test)]
#[path = "spread_tests.rs"]
mod tests;
