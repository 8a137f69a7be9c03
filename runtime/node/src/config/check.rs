//! What serde cannot see: everything that concerns more than one key.

use std::collections::BTreeMap;

use nbos_gateway::{BaseUrl, LoginOptions};
use nbos_protocol::internal::ErrorCode::{
    ConfigBadName, ConfigBadValue, ConfigControlCount, ConfigDuplicateAddress, ConfigDuplicateName,
    ConfigGatewayAddress, ConfigNoNodes, ConfigTooManyReplicas,
};
use nbos_protocol::{NAME_MAX, is_name};
use nbos_scheduler::{NAME_PREFIX, is_command};

use super::error::{Problem, Problems};
use super::{Config, NodeAddress, NodeSection, Provider, Role, environment, users};

/// Every problem of a configuration that parsed.
pub(super) fn check(config: &Config) -> Vec<Problem> {
    let mut problems = Problems::default();
    if !is_name(&config.cluster.name) {
        problems.add(ConfigBadName, "[cluster], key `name`", name_rule(&config.cluster.name));
    }
    if config.nodes.is_empty() {
        problems.add(ConfigNoNodes, "", "the cluster has no [[node]]");
        return problems.0;
    }
    for node in &config.nodes {
        check_node(node, &mut problems);
    }
    check_names(config, &mut problems);
    check_addresses(config, &mut problems);
    if !config.has_joined() {
        check_counts(config, &mut problems);
    }
    for key in config.turns.zeros() {
        problems.add(ConfigBadValue, format!("[turns], key `{key}`"), "it must be at least 1");
    }
    check_scaling(config, &mut problems);
    check_gateway(config, &mut problems);
    check_isolation(config, &mut problems);
    users::check(config, &mut problems);
    environment::check(config, &mut problems);
    problems.0
}

fn check_gateway(config: &Config, problems: &mut Problems) {
    if let Some(Err(why)) = config.gateway.base_url.as_deref().map(str::parse::<BaseUrl>) {
        problems.add(ConfigBadValue, "[gateway], key `base_url`", why);
    }
    if let Some(Err(why)) = config.login.as_ref().map(LoginOptions::check) {
        problems.add(ConfigBadValue, "[login]", why);
    }
}

fn check_isolation(config: &Config, problems: &mut Problems) {
    let kernel = &config.kernel.options;
    let mut refuse = |place: &str, why: &str| problems.add(ConfigBadValue, place, why);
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
    if kernel.is_isolated() && config.gpu.options.release == nbos_gpu::ReleaseOption::Checkpoint {
        refuse(
            "[gpu], key `release`",
            "with [kernel] isolation the node cannot suspend processes, which belong to other accounts",
        );
    }
}

fn check_node(node: &NodeSection, problems: &mut Problems) {
    let place = |key: &str| format!("[[node]] {}, key `{key}`", node.name);
    if !is_name(&node.name) {
        problems.add(ConfigBadName, "[[node]], key `name`", name_rule(&node.name));
    }
    if node.roles.is_empty() {
        problems.add(ConfigBadValue, place("roles"), "a node needs at least one role");
    }
    if node.mesh.local == NodeAddress::MISSING {
        let message = "it is missing, and the other nodes have to know it; only `nbos up` finds a port by itself";
        problems.add(ConfigBadValue, place("mesh"), message);
    }
    match (node.has(Role::Gateway), node.gateway) {
        (true, None) => {
            let message = "the role `gateway` needs an address, for example `127.0.0.1:8888`";
            problems.add(ConfigGatewayAddress, place("gateway"), message);
        }
        (false, Some(_)) => {
            let message = "an address for Jupyter clients, but `roles` does not name `gateway`";
            problems.add(ConfigGatewayAddress, place("gateway"), message);
        }
        (true, Some(_)) | (false, None) => {}
    }
    if node.gpus.is_some() && !node.has(Role::Host) {
        problems.add(
            ConfigBadValue,
            place("gpus"),
            "only a node with the role `host` has GPUs",
        );
    }
}

fn check_names(config: &Config, problems: &mut Problems) {
    let mut times: BTreeMap<&str, u32> = BTreeMap::new();
    for node in &config.nodes {
        *times.entry(&node.name).or_default() += 1;
    }
    for (name, times) in times.into_iter().filter(|(_, times)| *times > 1) {
        problems.add(
            ConfigDuplicateName,
            "[[node]], key `name`",
            format!("{times} nodes are called `{name}`"),
        );
    }
}

fn check_addresses(config: &Config, problems: &mut Problems) {
    let mut owners: BTreeMap<(String, u16), String> = BTreeMap::new();
    for node in &config.nodes {
        for (key, address) in [("mesh", Some(node.mesh.local)), ("gateway", node.gateway)] {
            let Some(address) = address.filter(|address| *address != NodeAddress::MISSING) else {
                continue;
            };
            let place = format!("[[node]] {}, key `{key}`", node.name);
            // `0.0.0.0` stands for the node's own machine.
            let host = match address.ip().is_unspecified() {
                true => node.reached_at().host().to_owned(),
                false => address.ip().to_string(),
            };
            let taken = (host, address.port());
            if let Some(owner) = owners.get(&taken) {
                problems.add(ConfigDuplicateAddress, place, format!("{address} is taken by {owner}"));
            } else {
                owners.insert(taken, place);
            }
        }
    }
}

fn check_counts(config: &Config, problems: &mut Problems) {
    let control = config.with_role(Role::Control).count();
    if !matches!(control, 1 | 3 | 5) {
        let message = format!("{control} nodes have the role `control`; a Raft group of 1, 3 or 5 is needed");
        problems.add(ConfigControlCount, "[[node]], key `roles`", message);
    }
    let hosts = config.with_role(Role::Host).count();
    let replicas = config.cluster.replicas;
    if replicas == 0 || replicas > hosts {
        let message = format!(
            "{replicas} replicas of a kernel need as many hosts (at least 1); {hosts} nodes have the role `host`"
        );
        problems.add(ConfigTooManyReplicas, "[cluster], key `replicas`", message);
    }
    if config.with_role(Role::Gateway).next().is_none() {
        let message = "no node has the role `gateway`: Jupyter clients could not reach the cluster";
        problems.add(ConfigGatewayAddress, "[[node]], key `roles`", message);
    }
}

/// Hosts that scaling orders share names and addresses with no other node.
fn check_scaling(config: &Config, problems: &mut Problems) {
    let (provider, hosts) = (config.scheduler.hosts.provider, &config.scheduler.hosts.options);
    let mut refuse = |message: String| problems.add(ConfigBadValue, "[scheduler], key `hosts`", message);
    let commands = [("start", &hosts.start), ("stop", &hosts.stop)];
    for (key, command) in commands {
        match (provider, command) {
            (Provider::Command, None) => refuse(format!("the provider `command` needs a command `{key}`")),
            (Provider::Command, Some(text)) if !is_command(text) => {
                refuse(format!(
                    "`{key}` is not a command: it is empty or a quote is not closed"
                ));
            }
            (Provider::Command, Some(_)) | (_, None) => {}
            (_, Some(_)) => refuse(format!("`{key}` is for the provider `command` alone")),
        }
    }
    if provider == Provider::Kubernetes && config.kubernetes.pod_template.is_none() {
        refuse("the provider `kubernetes` needs `[kubernetes] pod_template`".to_owned());
    }
    if provider == Provider::None {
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
        for address in [Some(node.mesh.local), node.gateway].into_iter().flatten() {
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
