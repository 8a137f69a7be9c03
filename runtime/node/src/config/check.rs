//! What serde cannot see: everything that concerns more than one key.

use std::collections::BTreeMap;

use nbos_gateway::{BaseUrl, LoginOptions};
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{NAME_MAX, is_name};
use nbos_scheduler::{NAME_PREFIX, Provider, is_command};

use super::error::Problem;
use super::settings::{Platform, Settings};
use super::table::{ClusterConfig, NodeTable, Role, no_address};
use super::{environment, users};

/// Every problem of a configuration that parsed.
pub(super) fn check(config: &ClusterConfig, settings: &Settings) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !is_name(&config.cluster.name) {
        problems.push(Problem::new(
            ErrorCode::ConfigBadName,
            "[cluster], key `name`",
            name_rule(&config.cluster.name),
        ));
    }
    if config.nodes.is_empty() {
        problems.push(Problem::new(
            ErrorCode::ConfigNoNodes,
            "",
            "the cluster has no [[node]]",
        ));
        return problems;
    }
    for node in &config.nodes {
        check_node(node, &mut problems);
    }
    check_names(config, &mut problems);
    check_addresses(config, settings, &mut problems);
    if !settings.has_joined() {
        check_counts(config, &mut problems);
    }
    check_scaling(config, settings, &mut problems);
    check_gateway(settings, &mut problems);
    check_isolation(config, &mut problems);
    problems.extend(users::check(config, settings));
    problems.extend(environment::check(config));
    problems
}

fn check_gateway(settings: &Settings, problems: &mut Vec<Problem>) {
    let mut refuse = |place: &str, why: String| problems.push(Problem::new(ErrorCode::ConfigBadValue, place, why));
    if let Some(Err(why)) = settings.gateway.base_url.as_deref().map(str::parse::<BaseUrl>) {
        refuse("[gateway], key `base_url`", why);
    }
    if let Some(Err(why)) = settings.login.as_ref().map(LoginOptions::check) {
        refuse("[login]", why);
    }
}

fn check_isolation(config: &ClusterConfig, problems: &mut Vec<Problem>) {
    let kernel = &config.kernel;
    let mut refuse = |place: &str, why: &str| problems.push(Problem::new(ErrorCode::ConfigBadValue, place, why));
    if let Err(why) = kernel.limits(None).check() {
        refuse("[kernel]", &why);
    }
    if kernel
        .visible
        .iter()
        .any(|dir| !dir.is_absolute() || dir.parent().is_none())
    {
        refuse("[kernel], key `visible`", "each must be an absolute path below `/`");
    }
    if kernel.is_isolated() && config.gpu.release == nbos_gpu::ReleaseOption::Checkpoint {
        refuse(
            "[gpu], key `release`",
            "with [kernel] isolation the node cannot suspend processes, which belong to other accounts",
        );
    }
}

fn check_node(node: &NodeTable, problems: &mut Vec<Problem>) {
    let place = |key: &str| format!("[[node]] {}, key `{key}`", node.name);
    if !is_name(&node.name) {
        problems.push(Problem::new(
            ErrorCode::ConfigBadName,
            "[[node]], key `name`",
            name_rule(&node.name),
        ));
    }
    if node.roles.is_empty() {
        problems.push(Problem::new(
            ErrorCode::ConfigBadValue,
            place("roles"),
            "a node needs at least one role",
        ));
    }
    if node.mesh == no_address() {
        let message = "it is missing, and the other nodes have to know it; only `nbos up` finds a port by itself";
        problems.push(Problem::new(ErrorCode::ConfigBadValue, place("mesh"), message));
    }
    match (node.has(Role::Gateway), node.gateway) {
        (true, None) => {
            let message = "the role `gateway` needs an address, for example `127.0.0.1:8888`";
            problems.push(Problem::new(ErrorCode::ConfigGatewayAddress, place("gateway"), message));
        }
        (false, Some(_)) => {
            let message = "an address for Jupyter clients, but `roles` does not name `gateway`";
            problems.push(Problem::new(ErrorCode::ConfigGatewayAddress, place("gateway"), message));
        }
        (true, Some(_)) | (false, None) => {}
    }
    if node.gpus.is_some() && !node.has(Role::Host) {
        problems.push(Problem::new(
            ErrorCode::ConfigBadValue,
            place("gpus"),
            "only a node with the role `host` has GPUs",
        ));
    }
}

fn check_names(config: &ClusterConfig, problems: &mut Vec<Problem>) {
    let mut times: BTreeMap<&str, u32> = BTreeMap::new();
    for node in &config.nodes {
        *times.entry(&node.name).or_default() += 1;
    }
    for (name, times) in times.into_iter().filter(|(_, times)| *times > 1) {
        problems.push(Problem::new(
            ErrorCode::ConfigDuplicateName,
            "[[node]], key `name`",
            format!("{times} nodes are called `{name}`"),
        ));
    }
}

fn check_addresses(config: &ClusterConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    let mut owners: BTreeMap<(String, u16), String> = BTreeMap::new();
    for node in &config.nodes {
        for (key, address) in [("mesh", Some(node.mesh)), ("gateway", node.gateway)] {
            let Some(address) = address.filter(|address| *address != no_address()) else {
                continue;
            };
            let place = format!("[[node]] {}, key `{key}`", node.name);
            // `0.0.0.0` stands for the node's own machine.
            let host = match address.ip().is_unspecified() {
                true => settings.reached_at(node).host().to_owned(),
                false => address.ip().to_string(),
            };
            let taken = (host, address.port());
            if let Some(owner) = owners.get(&taken) {
                problems.push(Problem::new(
                    ErrorCode::ConfigDuplicateAddress,
                    place,
                    format!("{address} is taken by {owner}"),
                ));
            } else {
                owners.insert(taken, place);
            }
        }
    }
}

fn check_counts(config: &ClusterConfig, problems: &mut Vec<Problem>) {
    let control = config.with_role(Role::Control).count();
    if !matches!(control, 1 | 3 | 5) {
        let message = format!("{control} nodes have the role `control`; a Raft group of 1, 3 or 5 is needed");
        problems.push(Problem::new(
            ErrorCode::ConfigControlCount,
            "[[node]], key `roles`",
            message,
        ));
    }
    let hosts = config.with_role(Role::Host).count();
    let replicas = config.cluster.replicas;
    if replicas == 0 || replicas > hosts {
        let message = format!(
            "{replicas} replicas of a kernel need as many hosts (at least 1); {hosts} nodes have the role `host`"
        );
        problems.push(Problem::new(
            ErrorCode::ConfigTooManyReplicas,
            "[cluster], key `replicas`",
            message,
        ));
    }
    if config.with_role(Role::Gateway).next().is_none() {
        let message = "no node has the role `gateway`: Jupyter clients could not reach the cluster";
        problems.push(Problem::new(
            ErrorCode::ConfigGatewayAddress,
            "[[node]], key `roles`",
            message,
        ));
    }
}

/// Hosts that scaling orders share names and addresses with no other node.
fn check_scaling(config: &ClusterConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    let hosts = &config.scheduler.hosts;
    let mut refuse = |message: String| {
        problems.push(Problem::new(
            ErrorCode::ConfigBadValue,
            "[scheduler], key `hosts`",
            message,
        ))
    };
    let commands = [("start", &hosts.start), ("stop", &hosts.stop)];
    for (key, command) in commands {
        match (hosts.provider, command) {
            (_, None) if settings.platform.is_some() => {}
            (_, Some(_)) if settings.platform.is_some() => {
                refuse(format!("`{key}` is for the provider `command` alone"))
            }
            (Provider::Command, None) => refuse(format!("the provider `command` needs a command `{key}`")),
            (Provider::Command, Some(text)) if !is_command(text) => {
                refuse(format!(
                    "`{key}` is not a command: it is empty or a quote is not closed"
                ));
            }
            (Provider::None | Provider::Process, Some(_)) => {
                refuse(format!("`{key}` is for the provider `command` alone"));
            }
            (Provider::Command, Some(_)) | (Provider::None | Provider::Process, None) => {}
        }
    }
    if settings.platform == Some(Platform::Kubernetes) && settings.kubernetes.pod_template.is_none() {
        refuse("the provider `kubernetes` needs `[kubernetes] pod_template`".to_owned());
    }
    if hosts.provider == Provider::None {
        return;
    }
    let there = config.with_role(Role::Host).count();
    let (min, max) = (hosts.min, hosts.max);
    if min > max || usize::try_from(max).is_ok_and(|max| max < there) {
        refuse(format!(
            "`min` = {min}, `max` = {max} and {there} hosts of the file do not fit together"
        ));
    }
    let ports = u32::from(hosts.mesh.port())..u32::from(hosts.mesh.port()) + max;
    for node in &config.nodes {
        if node.name.starts_with(NAME_PREFIX) {
            refuse(format!(
                "names of added hosts begin with `{NAME_PREFIX}`; node {} must not",
                node.name
            ));
        }
        for address in [Some(node.mesh), node.gateway].into_iter().flatten() {
            if address.ip() == hosts.mesh.ip() && ports.contains(&u32::from(address.port())) {
                refuse(format!("added hosts may get {address}, which node {} has", node.name));
            }
        }
    }
}

fn name_rule(name: &str) -> String {
    format!(
        "`{name}` is not a name: use at most {NAME_MAX} letters, digits, `-` and `_`, beginning with a letter or digit"
    )
}
