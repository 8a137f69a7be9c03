//! The problems of a cluster, each with its cause and with advice. Pure.

use std::collections::{BTreeMap, BTreeSet};

use nbos_control::ControlState;
use nbos_control::internal::Locations;
use nbos_protocol::admin::Host;
use nbos_protocol::health::{KernelRow, Problem, Room, Validity, Vitals};
use nbos_protocol::time::iso8601;
use nbos_protocol::{DeviceState, GpuInfo, Health, NodeName};

/// A disk is nearly full when it has less than a tenth free, and less than this.
const LITTLE_ROOM: u64 = 10 << 30;

/// A certificate is about to end in its last two weeks, or in the last quarter of a shorter life.
const NOTICE: u64 = 14 * 86_400;

/// The most names in one sentence.
const NAMED: usize = 5;

pub(crate) struct Facts<'a> {
    /// Unix seconds.
    pub(crate) now: u64,
    pub(crate) down: Vec<NodeName>,
    pub(crate) start_failure: Option<&'a str>,
    pub(crate) voters: &'a [NodeName],
    /// The number of replicas of a new kernel.
    pub(crate) replicas: usize,
    pub(crate) hosts: &'a [Host<GpuInfo>],
    pub(crate) kernels: &'a [KernelRow],
    pub(crate) vitals: &'a BTreeMap<NodeName, Vitals>,
}

impl Facts<'_> {
    pub(crate) fn voters_up(&self) -> usize {
        self.voters.iter().filter(|node| !self.down.contains(node)).count()
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.voters_up() > self.voters.len() / 2
    }
}

/// The worst comes first.
pub(crate) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = Vec::from_iter(cannot_serve(facts));
    problems.extend(too_few_replicas(facts.kernels));
    for node in &facts.down {
        let advice = format!("Start it. If the machine is gone for good, run `nbos member remove {node}`.");
        problems.push(problem(
            "node_down",
            node.as_str(),
            format!("Node {node} does not answer."),
            advice,
        ));
    }
    problems.extend(facts.hosts.iter().filter_map(failed_gpus));
    problems.extend(facts.start_failure.map(host_not_started));
    for (node, vitals) in facts.vitals {
        problems.extend(full_disk(node, &vitals.disks));
        problems.extend(ending_certificate(node, &vitals.certificates, facts.now));
    }
    problems
}

/// The majorities that one machine would take with it. These are no problems, because a small site may have no other choice.
pub(crate) fn warnings(state: &ControlState, voters: &[NodeName]) -> Vec<Problem> {
    let locations = Locations::of(state);
    let groups = state
        .kernels
        .values()
        .map(|kernel| kernel.replicas.iter().map(|it| &it.host));
    let machines = Vec::from_iter(groups.filter_map(|hosts| locations.vital_machine(hosts)));
    let of_kernels = (!machines.is_empty()).then(|| {
        let which = match machines.len() {
            1 => "1 kernel".to_owned(),
            count => format!("{count} kernels"),
        };
        let cause = format!(
            "{which} would not survive the loss of one machine: {}.",
            listed(BTreeSet::from_iter(machines))
        );
        let advice = "Run hosts with free memory on at least three machines. The replicas then move by themselves.";
        problem("replicas_share_machine", "", cause, advice.to_owned())
    });
    let of_voters = locations.vital_machine(voters).map(|machine| {
        let cause = format!("The control nodes would lose their majority with one machine: {machine}.");
        problem(
            "control_shares_machine",
            "",
            cause,
            "Run each on a machine of its own.".to_owned(),
        )
    });
    of_kernels.into_iter().chain(of_voters).collect()
}

/// One problem for all kernels, because one lost host concerns hundreds of them.
pub(crate) fn too_few_replicas(kernels: &[KernelRow]) -> Option<Problem> {
    let lacking: Vec<_> = kernels.iter().filter(|kernel| kernel.lacking > 0).collect();
    let which = match lacking[..] {
        [] => return None,
        [kernel] => format!("Kernel {} has", kernel.id.get(..8).unwrap_or(&kernel.id)),
        _ => format!("{} kernels have", lacking.len()),
    };
    let hosts: BTreeSet<&str> = lacking
        .iter()
        .flat_map(|kernel| &kernel.silent)
        .map(String::as_str)
        .collect();
    let (why, advice) = match listed(hosts) {
        hosts if hosts.is_empty() => (
            "there is no host for more".to_owned(),
            "Add a host, or end a drain.".to_owned(),
        ),
        hosts => (
            format!("those on {hosts} do not work"),
            "Bring these hosts back, or add one. `nbos tree` shows the errors of a host that is up.".to_owned(),
        ),
    };
    Some(problem(
        "too_few_replicas",
        "",
        format!("{which} too few replicas: {why}."),
        advice,
    ))
}

pub(crate) fn state_of(state: DeviceState) -> &'static str {
    match state {
        DeviceState::Free => "free",
        DeviceState::Leased => "leased",
        DeviceState::Clearing => "clearing",
        DeviceState::Quarantined => "quarantined",
        DeviceState::Failed => "failed",
    }
}

fn cannot_serve(facts: &Facts<'_>) -> Option<Problem> {
    let hosts = facts
        .hosts
        .iter()
        .filter(|host| host.is_up() || host.status == "suspected")
        .count();
    let found = if !facts.has_majority() {
        let lost = listed(
            facts
                .voters
                .iter()
                .filter(|node| facts.down.contains(node))
                .map(NodeName::as_str),
        );
        let cause = format!("The control nodes have no majority: {lost} cannot be reached. No kernel can start.");
        let advice = "Start them, or mend the network. If they are gone for good, see `nbos recover --help`.";
        problem("no_majority", "", cause, advice.to_owned())
    } else if hosts <= facts.replicas / 2 {
        let cause = format!(
            "Too few hosts are up: {hosts}, for {} replicas. No kernel can start.",
            facts.replicas
        );
        problem(
            "too_few_hosts",
            "",
            cause,
            "Start the hosts that `nbos hosts` shows as down.".to_owned(),
        )
    } else {
        return None;
    };
    Some(Problem {
        critical: true,
        ..found
    })
}

fn failed_gpus(host: &Host<GpuInfo>) -> Option<Problem> {
    let cause = |gpu: &GpuInfo| match (&gpu.health, gpu.state) {
        (Health::Failed { why }, _) => Some(format!("GPU {} of {} has failed: {why}.", gpu.index, host.name)),
        (_, DeviceState::Quarantined) => Some(format!(
            "GPU {} of {} does not give its memory back.",
            gpu.index, host.name
        )),
        _ => None,
    };
    let causes: Vec<_> = host.gpus.iter().filter_map(cause).collect();
    let advice = format!(
        "Look at `nvidia-smi` there. Run `nbos drain {}` before you reset the machine.",
        host.name
    );
    (!causes.is_empty()).then(|| problem("gpu_failed", &host.name, causes.join(" "), advice))
}

fn host_not_started(why: &str) -> Problem {
    let advice =
        "Read the log of its job or pod, and check the provider's settings. nbos tries again while it needs a host.";
    problem(
        "host_not_started",
        "",
        format!("An added host has not started: {why}."),
        advice.to_owned(),
    )
}

fn full_disk(node: &NodeName, disks: &BTreeMap<String, Room>) -> Option<Problem> {
    let is_full = |(_, disk): &(&String, &Room)| disk.available < LITTLE_ROOM.min(disk.total / 10);
    let (name, disk) = disks.iter().filter(is_full).min_by_key(|(_, disk)| disk.available)?;
    let (free, all) = (disk.available >> 20, disk.total >> 20);
    let cause = format!("The disk with the {name} of {node} is nearly full: {free} of {all} MiB are free.");
    let advice = "Delete files there, shut down kernels that nobody needs, or enlarge the disk.";
    Some(problem("disk_full", node.as_str(), cause, advice.to_owned()))
}

fn ending_certificate(node: &NodeName, certificates: &BTreeMap<String, Validity>, now: u64) -> Option<Problem> {
    let is_ending =
        |(_, life): &(&String, &Validity)| now + NOTICE.min(life.until.saturating_sub(life.from) / 4) >= life.until;
    let (name, life) = certificates
        .iter()
        .filter(is_ending)
        .min_by_key(|(_, life)| life.until)?;
    let (verb, day) = (
        if life.until < now { "ended" } else { "ends" },
        iso8601(life.until * 1_000_000),
    );
    let cause = format!("The {name} certificate of {node} {verb} on {}.", &day[..10]);
    let advice = "Replace its file, and send the node SIGHUP.";
    Some(problem("certificate_ending", node.as_str(), cause, advice.to_owned()))
}

fn problem(kind: &str, node: &str, cause: String, advice: String) -> Problem {
    Problem {
        kind: kind.to_owned(),
        critical: false,
        node: node.to_owned(),
        cause,
        advice,
    }
}

fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.into_iter().collect();
    match names.split_at_checked(NAMED) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_disk_is_full_only_with_little_room() {
        let is_full = |total: u64, available: u64| {
            let room = Room {
                total: total << 30,
                available: available << 30,
            };
            full_disk(&"h1".into(), &[("state".to_owned(), room)].into()).is_some()
        };
        assert_eq!(
            [is_full(20, 1), is_full(20, 3), is_full(4_000, 9), is_full(4_000, 100)],
            [true, false, true, false]
        );
    }

    #[test]
    fn a_short_lived_certificate_is_ending_only_in_its_last_quarter() {
        let cause = |days: u64, now: u64| {
            let life = Validity {
                from: 0,
                until: days * 86_400,
            };
            ending_certificate(&"h1".into(), &[("mesh".to_owned(), life)].into(), now * 86_400).map(|it| it.cause)
        };
        assert_eq!((cause(365, 350), cause(8, 5)), (None, None));
        assert_eq!(cause(8, 6).unwrap(), "The mesh certificate of h1 ends on 1970-01-09.");
        assert!(cause(365, 351).is_some() && cause(8, 9).unwrap().contains("ended"));
    }

    #[test]
    fn many_kernels_are_one_problem() {
        let kernel = |host: usize| KernelRow {
            lacking: 1,
            silent: vec![format!("h{}", host % 7)],
            ..KernelRow::default()
        };
        let kernels: Vec<_> = (0..100).map(kernel).chain([KernelRow::default()]).collect();
        assert_eq!(
            too_few_replicas(&kernels).unwrap().cause,
            "100 kernels have too few replicas: those on h0, h1, h2, h3, h4 and 2 more do not work."
        );
        assert_eq!(too_few_replicas(&kernels[100..]), None);
    }
}
