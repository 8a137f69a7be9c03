//! Which replica of a kernel goes where. Pure: integers, ordered collections, ties by name or id.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use nbos_control::internal::Locations;
use nbos_control::{ControlState, Duty, GpuModel, HostLoad, KernelRecord, Placement};
use nbos_mesh::NodeName;
use nbos_policy::Need;
use nbos_protocol::Refusal;
use nbos_protocol::internal::{ErrorCode, Specification};

/// What is known of the cluster.
pub(crate) struct Cluster<'a> {
    pub(crate) state: &'a ControlState,
    /// As the hosts told it last; one that has not is taken for full.
    pub(crate) loads: &'a BTreeMap<NodeName, HostLoad>,
    pub(crate) models: &'a BTreeMap<NodeName, Vec<GpuModel>>,
    pub(crate) locations: &'a Locations,
    /// Hosts that answer.
    pub(crate) up: &'a BTreeSet<NodeName>,
}

/// What a request to move a replica asks for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wish {
    pub(crate) from: Option<NodeName>,
    pub(crate) to: Option<NodeName>,
    pub(crate) need: Need,
    pub(crate) when: When,
    /// Where cells run: not moved if another will do.
    pub(crate) executor: Option<NodeName>,
    /// Hosts of what cannot move, variables and background work: the same.
    pub(crate) pinned: BTreeSet<NodeName>,
    /// Nothing needs the move: what cannot move is not given up for it.
    pub(crate) is_optional: bool,
}

pub(crate) fn need(spec: &Specification) -> Need {
    Need {
        gpus: spec.gpus,
        vram: spec.vram,
        memory: spec.memory,
    }
}

/// As [`need`], in a cluster that may have GPUs only on added hosts. A kernel then lives on the others, and a cell that waits draws one
/// replica to a host with GPUs.
pub(crate) fn need_in(state: &ControlState, spec: &Specification) -> Need {
    let mut fixed = state
        .hosts
        .iter()
        .filter(|(host, _)| !state.scaled.hosts.contains_key(*host));
    match fixed.any(|(_, record)| record.gpus > 0) {
        true => need(spec),
        false => Need {
            gpus: 0,
            vram: 0,
            ..need(spec)
        },
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum When {
    /// The target must have what is needed, in use or not.
    #[default]
    Ever,
    /// It must have it free.
    Now,
}

/// The replica to move and the host that it goes to.
///
/// Dead replicas go first, then those that neither run the cells nor hold what is pinned, of these the one whose host has the longest line
/// for GPUs, or the fewest free GPUs for those who subscribed to it. The target is the host with the most free GPUs, then the one with
/// the fewest replicas. The spread over machines counts before GPUs in both choices.
pub(crate) fn choose(cluster: &Cluster<'_>, kernel: &KernelRecord, wish: &Wish) -> Result<(u64, NodeName), Refusal> {
    if let Some(refusal) = cluster.state.fixed(kernel) {
        return Err(refusal);
    }
    if kernel.moving.is_some() {
        let why = format!("a replica of kernel {} is moving already", kernel.id);
        return Err(ErrorCode::AlreadyMoving.refusal(why));
    }
    let &Placement { replica, ref host } = replica(cluster, kernel, wish)?;
    let target = target(cluster, kernel, host, wish).or_else(|refusal| {
        // A standby needs no GPUs as long as another replica's host has them.
        let mut others = kernel.replicas.iter().filter(|other| other.replica != replica);
        let is_served = others.any(|other| lacks_gpus(cluster, wish.need, &other.host).is_none());
        if wish.when == When::Now || !is_served {
            return Err(refusal);
        }
        let need = Need {
            gpus: 0,
            vram: 0,
            ..wish.need
        };
        target(cluster, kernel, host, &Wish { need, ..wish.clone() })
    })?;
    Ok((replica, target))
}

fn replica<'a>(cluster: &Cluster<'_>, kernel: &'a KernelRecord, wish: &Wish) -> Result<&'a Placement, Refusal> {
    let subscribed = cluster.state.replicas_by_host();
    let rank = |placement: &&Placement| {
        let host = &placement.host;
        let load = cluster.loads.get(host).cloned().unwrap_or_default();
        let kept = wish.executor.as_ref() == Some(host) || wish.pinned.contains(host);
        let replicas = subscribed.get(host).copied().unwrap_or_default().max(1) as u64;
        (
            cluster.up.contains(host),
            kept,
            wish.to.as_ref().and_then(|to| cluster.crowding_after(kernel, host, to)),
            Reverse(load.waiting),
            u64::from(load.free) * 1_000 / replicas,
            placement.replica,
        )
    };
    let named = kernel.replicas.iter();
    let chosen = named
        .filter(|placement| wish.from.as_ref().is_none_or(|from| placement.host == *from))
        .min_by_key(rank);
    match chosen {
        Some(placement) if wish.is_optional && wish.pinned.contains(&placement.host) => Err(ErrorCode::WorkLeftBehind
            .refusal(format!(
                "the session has pinned variables or background work on {}",
                placement.host
            ))),
        Some(placement) => Ok(placement),
        None => Err(Refusal {
            code: ErrorCode::ReplicaUnknown.into(),
            message: match &wish.from {
                Some(from) => format!("host {from} has no replica of kernel {}", kernel.id),
                None => format!("kernel {} has no replicas", kernel.id),
            },
        }),
    }
}

fn target(cluster: &Cluster<'_>, kernel: &KernelRecord, from: &NodeName, wish: &Wish) -> Result<NodeName, Refusal> {
    let subscribed = cluster.state.replicas_by_host();
    let rank = |host: &&NodeName| {
        let free = cluster.loads.get(*host).map_or(0, |load| load.free);
        let replicas = subscribed.get(*host).copied().unwrap_or_default();
        let crowding = cluster.crowding_after(kernel, from, host);
        (crowding.is_none(), crowding, Reverse(free), replicas, (*host).clone())
    };
    let named = cluster.state.hosts.keys();
    let named: Vec<&NodeName> = named
        .filter(|host| wish.to.as_ref().is_none_or(|to| *host == to))
        .collect();
    let mut reasons = Vec::new();
    let mut fit = Vec::new();
    for host in named {
        match objection(cluster, kernel, wish, host) {
            None => fit.push(host),
            Some(reason) => reasons.push(format!("{host} {reason}")),
        }
    }
    if let Some(to) = wish.to.as_ref().filter(|to| !cluster.state.hosts.contains_key(*to)) {
        reasons.push(format!("{to} is not registered"));
    }
    fit.into_iter().min_by_key(rank).cloned().ok_or_else(|| {
        let (id, reasons) = (kernel.id, reasons.join(", "));
        let why = format!("no host can take a replica of kernel {id}: {reasons}");
        ErrorCode::NoHostForReplica.refusal(why)
    })
}

/// The hosts that can take one more replica of a kernel: first those with its GPUs, then those with few replicas.
pub(crate) fn newcomers(cluster: &Cluster<'_>, kernel: &KernelRecord) -> Vec<NodeName> {
    let need = need(&cluster.state.spec_of(kernel));
    let standby = Wish {
        need: Need {
            gpus: 0,
            vram: 0,
            ..need
        },
        ..Wish::default()
    };
    let mut hosts: Vec<_> = cluster.state.replicas_by_host().into_iter().collect();
    hosts.retain(|(host, _)| objection(cluster, kernel, &standby, host).is_none());
    hosts.sort_by_key(|(host, replicas)| (lacks_gpus(cluster, need, host).is_some(), *replicas));
    hosts.into_iter().map(|(host, _)| host.clone()).collect()
}

/// Why a host cannot take a replica of a kernel.
fn objection(cluster: &Cluster<'_>, kernel: &KernelRecord, wish: &Wish, host: &NodeName) -> Option<String> {
    let record = cluster.state.hosts.get(host)?;
    let Need { gpus, vram, memory } = wish.need;
    if kernel.placements().any(|placement| placement.host == *host) {
        return Some("has one already".to_owned());
    }
    if !cluster.up.contains(host) {
        return Some("does not answer".to_owned());
    }
    if record.duty == Duty::Draining {
        return Some("is being drained".to_owned());
    }
    let load = cluster.loads.get(host);
    if wish.when == When::Now {
        let (free, available) = load.map_or((0, 0), |load| (load.free, load.memory_available));
        // The policy names a host with room for the waiting cell, which may want fewer GPUs than its kernel. A new host has not reported yet.
        if free < gpus && wish.to.is_none() {
            return Some(format!("has {free} free GPUs and needs {gpus}"));
        }
        let large = load.map_or(0, |load| load.free_vrams.of(vram));
        if vram > 0 && large < gpus {
            return Some(format!(
                "has {large} free GPUs with {vram} bytes of memory and needs {gpus}"
            ));
        }
        if available < memory {
            return Some(format!("has {available} bytes of free memory and needs {memory}"));
        }
    }
    lacks_gpus(cluster, wish.need, host).or_else(|| {
        let total = load?.memory;
        (total < memory).then(|| format!("has {total} bytes of memory and needs {memory}"))
    })
}

/// Why a host cannot run the cells of a kernel, whatever its GPUs do now.
pub(crate) fn lacks_gpus(cluster: &Cluster<'_>, Need { gpus, vram, .. }: Need, host: &NodeName) -> Option<String> {
    let installed = cluster.state.hosts.get(host).map_or(0, |record| record.gpus);
    if installed < gpus {
        return Some(format!("has {installed} GPUs and needs {gpus}"));
    }
    let large = cluster.loads.get(host)?.vrams.of(vram);
    (vram > 0 && large < gpus).then(|| format!("has {large} GPUs with {vram} bytes of memory and needs {gpus}"))
}

#[cfg(test)]
#[path = "choice_tests.rs"]
mod tests;
