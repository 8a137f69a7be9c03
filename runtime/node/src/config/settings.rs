//! Keys of `cluster.toml` that have no field in [`ClusterConfig`](super::ClusterConfig). Programs build those structs by literals, so they
//! cannot grow; these can.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use nbos_gateway::{KernelDefaults, LoginOptions};
use nbos_gpu::GpuOptions;
use nbos_kernel::HistoryBounds;
use nbos_mesh::Address;
use nbos_protocol::rules::Rules;
use nbos_protocol::{Level, NodeName};
use nbos_scheduler::Provider;
use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::table::{ClusterConfig, NodeTable};

/// The part of a configuration that [`ClusterConfig`] does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Settings {
    /// Of `[cluster]`.
    pub cluster: ClusterSettings,
    /// Of `[kernel]`.
    pub kernel: KernelSettings,
    /// Of `[environments.NAME]`, by name.
    pub environments: BTreeMap<String, KernelSettings>,
    /// How long nbos waits for a running cell when its host is silent, stops or is drained.
    pub cells: CellSettings,
    /// How a new version of nbos is taken into use.
    pub upgrade: UpgradeSettings,
    /// How much of its past each session keeps, for `%undo` and `%checkout`.
    pub history: HistoryBounds,
    /// Of `[gateway]`.
    pub gateway: GatewaySettings,
    /// A provider at which people log in with their browsers: OpenID Connect, or JupyterHub.
    pub login: Option<LoginOptions>,
    /// The jobs of `[scheduler.hosts] provider = "slurm"`.
    pub slurm: SlurmSettings,
    /// The pods of `[scheduler.hosts] provider = "kubernetes"`.
    pub kubernetes: KubernetesSettings,
    /// The provider of hosts, where [`Provider`] has no variant for it. The configuration says `command` then.
    #[serde(skip)]
    pub(crate) platform: Option<Platform>,
    /// Of each `[[node]]`.
    #[serde(rename = "node")]
    pub nodes: Vec<NodeSettings>,
    /// The whole configuration, from which a joining node gets its own.
    #[serde(skip)]
    pub(crate) text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The names of hosts that store sessions without keeping Python processes for them. They run cells only when no
    /// other host of a kernel can.
    pub witnesses: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GatewaySettings {
    /// The path below which browsers reach the gateway, such as `"/nbos/"`. A proxy passes it on unchanged. Requests
    /// without it are served too. Default: `"/"`.
    pub base_url: Option<String>,
    /// Whether clients can see and change files whose names begin with a dot. Default: `false`.
    pub allow_hidden: bool,
    /// Whether the users' servers for exports and extensions can open only their user's home and the installed programs,
    /// where kernels are not isolated. Default: `true` on a node that is no host, because no cell runs beside its secrets.
    pub(crate) confine_servers: Option<bool>,
}

/// A system that runs added hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Platform {
    Slurm,
    Kubernetes,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct SlurmSettings {
    /// The options of `sbatch` for each job, such as its partition, its GPUs and its time limit.
    pub options: Vec<String>,
    /// Lines of shell that run in the job before its node starts, such as `module load cuda`. Default: `""`.
    pub prologue: String,
    /// The `nbos` program on the compute nodes. Default: the path that it has on the control node.
    pub program: Option<PathBuf>,
    /// The file with the secret `mesh` on the compute nodes. Default: the path that it has on the control node.
    pub secret_file: Option<PathBuf>,
    /// The seconds before its time limit at which a job's host is drained. Default: `900`.
    pub drain_before: u16,
}

impl Default for SlurmSettings {
    fn default() -> Self {
        Self {
            options: Vec::new(),
            prologue: String::new(),
            program: None,
            secret_file: None,
            drain_before: 900,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct KubernetesSettings {
    /// The name of the PodTemplate, in the control nodes' namespace, from which the pods are made. Their containers
    /// get the arguments `auto-N --mesh ADDRESS` after their own. The Helm chart sets this key.
    pub pod_template: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct UpgradeSettings {
    /// The highest level at which the node works. While one node is held, the cluster uses no newer messages and
    /// formats, so you can go back to the version before. Default: the newest level of the program.
    pub hold_level: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeSettings {
    /// The IP address and port on which the node listens for other nodes. Set it when they reach the node through NAT
    /// or a proxy. Default: the address of `mesh`.
    pub listen: Option<SocketAddr>,
    /// `nbos node --join` sets this in the file that it writes. Such a file needs no other `[[node]]`. Default: `false`.
    pub joined: bool,
    #[serde(skip)]
    name: String,
    /// `mesh`, if it has a host name.
    #[serde(skip)]
    named: Option<Address>,
}

/// How long running cells are waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CellSettings {
    /// The longest wait for the silent host of a running cell, in seconds. More than a day counts as a day. Default:
    /// `600`.
    pub patience: u32,
    /// The seconds that a running cell has to end when its node gets SIGTERM or Ctrl-C. Default: `20`.
    pub stop_grace: u32,
    /// The seconds that a running cell has to end when its host is drained. Default: `300`.
    pub drain_grace: u32,
    /// When the cells of a new kernel get their replies, until its user chooses with `%nbos durable`. Default: `"now"`.
    pub durable: Durability,
}

/// When a cell gets its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Durability {
    /// The reply waits until the cell's change is on a majority of the hosts.
    Now,
    /// The reply comes when the change is captured. A lost host returns the session to its last safe cell.
    Later,
}

impl Default for CellSettings {
    fn default() -> Self {
        Self {
            patience: 600,
            // Kubernetes and Slurm kill after 30 s.
            stop_grace: 20,
            drain_grace: 300,
            durable: Durability::Now,
        }
    }
}

impl CellSettings {
    pub fn patience(self) -> Duration {
        Duration::from_secs(self.patience.into())
    }

    pub fn stop_grace(self) -> Duration {
        Duration::from_secs(self.stop_grace.into())
    }

    pub fn drain_grace(self) -> Duration {
        Duration::from_secs(self.drain_grace.into())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KernelSettings {
    /// The number of GPUs of a new Python kernel whose client names none. Its cells lease them unless they provably use
    /// no GPU. An environment without this key follows `[kernel]`. Default: 1 if a host has real GPUs, else 0.
    pub gpus: Option<u32>,
}

impl Settings {
    /// The rules of a configuration. Commands may have set others.
    pub fn rules(&self, config: &ClusterConfig) -> Rules {
        let mut rules = Rules::new(config.cluster.replicas, &config.users, config.prices.clone());
        let witnesses = self.cluster.witnesses.iter();
        rules.witnesses = witnesses.map(|name| NodeName::from(name.as_str())).collect();
        rules
    }

    /// The highest level at which a node with these settings works.
    pub fn newest_level(&self) -> Level {
        let held = self.upgrade.hold_level.map_or(Level::NEWEST, Level::new);
        held.min(Level::NEWEST)
    }

    /// The address at which the other nodes reach a node.
    pub(crate) fn reached_at(&self, node: &NodeTable) -> Address {
        let named = self.of_node(node).and_then(|it| it.named.clone());
        named.unwrap_or_else(|| node.mesh.into())
    }

    /// The address on which a node listens for the others.
    pub(crate) fn listens_on(&self, node: &NodeTable) -> SocketAddr {
        self.of_node(node).and_then(|it| it.listen).unwrap_or(node.mesh)
    }

    /// Whether this is the configuration of one node that has joined, and not that of a whole cluster.
    pub(crate) fn has_joined(&self) -> bool {
        self.nodes.iter().any(|node| node.joined)
    }

    fn of_node(&self, node: &NodeTable) -> Option<&NodeSettings> {
        self.nodes.iter().find(|it| it.name == node.name)
    }

    /// The GPUs that gateways give to new kernels.
    pub(crate) fn kernel_defaults(&self, config: &ClusterConfig) -> KernelDefaults {
        let hosts = &config.scheduler.hosts;
        let added = (hosts.provider != Provider::None).then_some(hosts.gpus);
        let mut gpus = config.nodes.iter().filter_map(|node| node.gpus).chain(added);
        let are_real = gpus.any(|gpus| gpus == GpuOptions::Nvml);
        let mut defaults = KernelDefaults::default();
        defaults.gpus = self.kernel.gpus.unwrap_or_else(|| are_real.into());
        defaults.durable_later = self.cells.durable == Durability::Later;
        defaults.offers_others = are_real || defaults.gpus > 0;
        let environments = self.environments.iter();
        defaults.environments = environments
            .filter_map(|(name, it)| Some((name.clone(), it.gpus?)))
            .collect();
        defaults
    }
}

/// Reads both parts of a configuration. An error knows its place in the text.
pub(super) fn parse(text: &str) -> Result<(ClusterConfig, Settings), toml::de::Error> {
    let mut document = DeTable::parse(text)?;
    let mut settings = Settings::deserialize(toml::Deserializer::from(document.clone()))?;
    text.clone_into(&mut settings.text);
    take_node_keys(&mut document, &mut settings.nodes);
    let forget = |table: &mut Spanned<DeValue<'_>>| {
        if let DeValue::Table(table) = table.get_mut() {
            table.remove("gpus");
        }
    };
    for table in ["cells", "history", "kubernetes", "login", "slurm", "upgrade"] {
        document.get_mut().remove(table);
    }
    for (table, key) in [
        ("cluster", "witnesses"),
        ("gateway", "base_url"),
        ("gateway", "allow_hidden"),
        ("gateway", "confine_servers"),
    ] {
        if let Some(DeValue::Table(table)) = document.get_mut().get_mut(table).map(Spanned::get_mut) {
            table.remove(key);
        }
    }
    settings.platform = take_platform(document.get_mut());
    document.get_mut().get_mut("kernel").into_iter().for_each(forget);
    if let Some(DeValue::Table(environments)) = document.get_mut().get_mut("environments").map(Spanned::get_mut) {
        environments.iter_mut().for_each(|(_, table)| forget(table));
    }
    Ok((
        ClusterConfig::deserialize(toml::Deserializer::from(document))?,
        settings,
    ))
}

/// Replaces the name of a [`Platform`] in `[scheduler.hosts] provider` by `command`.
fn take_platform(document: &mut DeTable<'_>) -> Option<Platform> {
    let mut table = document;
    for name in ["scheduler", "hosts"] {
        let DeValue::Table(inner) = table.get_mut(name)?.get_mut() else {
            return None;
        };
        table = inner;
    }
    let provider = table.get_mut("provider")?.get_mut();
    let platform = match provider.as_str()? {
        "slurm" => Platform::Slurm,
        "kubernetes" => Platform::Kubernetes,
        _ => return None,
    };
    *provider = DeValue::String("command".into());
    Some(platform)
}

/// Removes the keys of [`NodeSettings`] from each `[[node]]`, and notes its name and host name.
fn take_node_keys(document: &mut Spanned<DeTable<'_>>, nodes: &mut [NodeSettings]) {
    let Some(DeValue::Array(tables)) = document.get_mut().get_mut("node").map(Spanned::get_mut) else {
        return;
    };
    for (table, node) in tables.iter_mut().zip(nodes) {
        let DeValue::Table(table) = table.get_mut() else {
            continue;
        };
        table.remove("listen");
        table.remove("joined");
        let text = |key: &str| table.get(key).and_then(|value| value.get_ref().as_str());
        node.name = text("name").unwrap_or_default().to_owned();
        let mesh = text("mesh").and_then(|mesh| mesh.parse::<Address>().ok());
        node.named = mesh.filter(|mesh| mesh.numeric().is_none());
    }
}
