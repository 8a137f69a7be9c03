//! What is left on a host that is being drained. Pure.

use std::collections::BTreeMap;

use nbos_control::RemainingReplica;
use nbos_protocol::NodeName;

use crate::choice::{Cluster, Wish, choose, need};

/// What is still on a draining host, and how it stands with it.
pub(crate) fn left(cluster: &Cluster<'_>, host: &NodeName) -> BTreeMap<nbos_protocol::KernelId, RemainingReplica> {
    let kernels = cluster.state.kernels.values();
    let here = kernels.filter(|kernel| kernel.placements().any(|placement| placement.host == *host));
    here.map(|kernel| {
        let away = Wish {
            from: Some(host.clone()),
            need: need(&kernel.spec),
            ..Wish::default()
        };
        let left = match &kernel.moving {
            Some(moving) => RemainingReplica::Moving(moving.phase),
            None => match choose(cluster, kernel, &away) {
                Ok(_) => RemainingReplica::Waits,
                Err(refusal) => RemainingReplica::Stays(refusal),
            },
        };
        (kernel.id, left)
    })
    .collect()
}
