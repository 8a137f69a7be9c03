//! What is left on a host that is being drained. Pure.

use std::collections::BTreeMap;

use nbos_control::{Duty, KernelRecord, RemainingReplica};
use nbos_protocol::NodeName;
use nbos_protocol::internal::ErrorCode;

use crate::choice::{Cluster, Wish, choose, need};

/// What is still on a draining host, and how it stands with it.
pub(crate) fn left(cluster: &Cluster<'_>, host: &NodeName) -> BTreeMap<nbos_protocol::KernelId, RemainingReplica> {
    let kernels = cluster.state.kernels.values();
    let here = kernels.filter(|kernel| kernel.placements().any(|placement| placement.host == *host));
    here.map(|kernel| {
        let away = Wish {
            from: Some(host.clone()),
            need: need(&cluster.state.spec_of(kernel)),
            ..Wish::default()
        };
        let left = match &kernel.moving {
            Some(moving) => RemainingReplica::Moving(moving.phase),
            None => match choose(cluster, kernel, &away) {
                Ok(_) => RemainingReplica::Waits,
                Err(_) if is_spared(cluster, kernel) => {
                    let why = "every host has a replica of the kernel, so this one stays as a standby";
                    RemainingReplica::Stays(ErrorCode::StandbyStays.refusal(why))
                }
                Err(refusal) => RemainingReplica::Stays(refusal),
            },
        };
        (kernel.id, left)
    })
    .collect()
}

/// Whether the cluster has no host to move a replica to, and the kernel can do without its drained hosts.
fn is_spared(cluster: &Cluster<'_>, kernel: &KernelRecord) -> bool {
    let hosts = &cluster.state.hosts;
    let serves = |host: &&NodeName| cluster.up.contains(*host) && hosts[*host].duty == Duty::Serving;
    kernel.replicas.len() >= hosts.len() && hosts.keys().filter(serves).count() * 2 > kernel.replicas.len()
}
