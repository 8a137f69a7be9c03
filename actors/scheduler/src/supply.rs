//! Which hosts have the GPUs that a cell asks for by model or memory. The policy knows only their numbers. Pure.

use std::collections::BTreeMap;

use nbos_control::{Duty, GpuModel, KernelRecord};
use nbos_mesh::NodeName;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{GpuWish, Refusal};

use crate::choice::Cluster;

impl Cluster<'_> {
    /// Whether a cell has a reason to wait for these GPUs. A host that has not told its models yet may have them.
    pub(crate) fn supplies(&self, wish: &GpuWish) -> Result<(), Refusal> {
        let may_have = |host| match self.models.contains_key(host) {
            true => self.has(host, wish, |_| true),
            false => self.state.hosts.get(host).is_some_and(|it| it.gpus >= wish.count),
        };
        if self.up.iter().any(may_have) {
            return Ok(());
        }
        let mut most: BTreeMap<(&str, u64), usize> = BTreeMap::new();
        for models in self.models.values() {
            for gpu in models {
                let is_alike = |other: &&GpuModel| (&other.name, other.memory) == (&gpu.name, gpu.memory);
                let most = most.entry((&gpu.name, gpu.memory)).or_default();
                *most = models.iter().filter(is_alike).count().max(*most);
            }
        }
        let each = most
            .iter()
            .map(|((name, memory), count)| format!("{count} × {name} ({} GB)", memory / 1_000_000_000));
        let there = match most.is_empty() {
            true => "no GPU works now".to_owned(),
            false => format!("a host has at most {}", each.collect::<Vec<_>>().join(", or ")),
        };
        Err(ErrorCode::GpusImpossible.refusal(format!("no host has {wish}; {there}")))
    }

    /// The host that should get a replica of a kernel whose cell waits: one where such GPUs are free, or else, if none of the kernel's hosts
    /// has any, the one with the shortest line. Ties are broken by name.
    pub(crate) fn host_for(&self, kernel: &KernelRecord, wish: &GpuWish) -> Option<NodeName> {
        let is_own = |host: &NodeName| kernel.placements().any(|placement| placement.host == *host);
        let serves = |host: &&NodeName| self.state.hosts.get(*host).is_some_and(|it| it.duty == Duty::Serving);
        let suitable = self.up.iter().filter(|host| self.has(host, wish, |_| true));
        let suitable = suitable.filter(|host| is_own(host) || serves(host));
        let rank = |host: &&NodeName| {
            let is_busy = !self.has(host, wish, |gpu| gpu.is_free);
            (is_busy, !is_own(host), self.loads.get(*host).map(|load| load.waiting))
        };
        suitable.min_by_key(rank).filter(|host| !is_own(host)).cloned()
    }

    fn has(&self, host: &NodeName, wish: &GpuWish, counts: impl Fn(&GpuModel) -> bool) -> bool {
        let gpus = self.models.get(host).into_iter().flatten();
        gpus.filter(|gpu| counts(gpu) && wish.kind.admits(&gpu.name, gpu.memory))
            .count()
            >= wish.count as usize
    }
}
