//! A fork lives on the hosts of its source while they have room, because no chunk has to move then. Pure.

use nbos_mesh::NodeName;
use nbos_policy::Ratio;
use nbos_protocol::internal::Specification;

use crate::choice::{Cluster, lacks_gpus, need};

/// A host takes forks until it has so many replicas more than the emptiest host.
const MOST_AHEAD: usize = 16;

/// None where the kernel is no fork, or the policy is to place it.
pub(crate) fn beside_source(cluster: &Cluster<'_>, spec: &Specification, max: Ratio) -> Option<Vec<NodeName>> {
    let state = cluster.state;
    let source = state.kernels.get(&spec.fork_of?)?;
    let mut hosts: Vec<NodeName> = source.replicas.iter().map(|it| it.host.clone()).collect();
    let serves = |host: &NodeName| cluster.serves(host);
    let replicas = state.replicas_by_host();
    let replicas_on = |host: &NodeName| replicas.get(host).copied().unwrap_or_default();
    let fewest = state.hosts.keys().filter(|host| serves(host)).map(replicas_on).min()?;
    let has_room = |host: &NodeName| {
        let placed = state
            .kernels
            .values()
            .filter(|it| it.placements().any(|at| at.host == *host));
        let wanted: u64 = placed.map(|it| it.spec.gpus).chain([spec.gpus]).map(u64::from).sum();
        // The forks of a sweep all want their GPUs at once. The policy spreads those that this host could not run together.
        let most = u64::from(state.hosts[host].gpus) * (hosts.len() as u64 * max.millis()).min(1_000);
        (spec.gpus == 0 || wanted * 1_000 <= most)
            && lacks_gpus(cluster, need(spec), host).is_none()
            && cluster
                .loads
                .get(host)
                .is_none_or(|load| load.memory_available >= spec.memory)
            && replicas_on(host) < fewest + MOST_AHEAD
    };
    if hosts.is_empty() || source.moving.is_some() || !hosts.iter().all(|host| serves(host) && has_room(host)) {
        return None;
    }
    // The first host runs the first cell, and the forks take turns.
    let turn = state.kernels.len() % hosts.len();
    hosts.rotate_left(turn);
    Some(hosts)
}
