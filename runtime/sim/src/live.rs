//! The policies that can run a cluster, in a simulated one.

use nbos_policy::{Bounds, Documented, DocumentedOptions, Own, OwnOptions};

use crate::costs::Costs;
use crate::run::{Run, Traffic};
use crate::workload::Workload;
use crate::world::{Declares, Election, Rules, World};

/// Replicas of a kernel.
const REPLICAS: u32 = 3;

/// The original's `min_nodes`.
const DOCUMENTED_HOSTS: u32 = 4;

/// A host that has not come after six minutes never will, as `[scheduler] hosts` has it.
const START_WITHIN_US: u64 = 360_000_000;

/// The live default.
pub(crate) fn nbos(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64) -> Run {
    own(workload, costs, hosts_max, seed).0
}

pub(crate) fn own(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64) -> (Run, Traffic) {
    let rules = Rules {
        declares: Declares::First,
        election: Election::First,
        configured: REPLICAS.min(hosts_max),
    };
    let mut policy = Own::new(bounds(costs, REPLICAS, hosts_max), OwnOptions::default());
    World::new(workload, *costs, rules, &mut policy, seed)
        .with_budget()
        .run_with_traffic()
}

/// The original system.
pub(crate) fn notebookos(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64) -> Run {
    documented(workload, costs, hosts_max, seed).0
}

pub(crate) fn documented(workload: &Workload, costs: &Costs, hosts_max: u32, seed: u64) -> (Run, Traffic) {
    let rules = Rules {
        declares: Declares::Largest,
        election: Election::MostIdle,
        configured: DOCUMENTED_HOSTS.min(hosts_max),
    };
    let options = DocumentedOptions {
        seed,
        ..DocumentedOptions::default()
    };
    let mut policy = Documented::new(bounds(costs, DOCUMENTED_HOSTS, hosts_max), options);
    World::new(workload, *costs, rules, &mut policy, seed).run_with_traffic()
}

fn bounds(costs: &Costs, min: u32, max: u32) -> Bounds {
    Bounds {
        min: min.min(max),
        max,
        // Each on another host: where there are fewer hosts, a kernel has fewer.
        replicas: REPLICAS.min(max),
        gpus: costs.gpus_per_host,
        start_within: START_WITHIN_US,
    }
}
