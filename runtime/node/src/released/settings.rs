//! Keys of `cluster.toml` that have no field in [`ClusterConfig`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use nbos_gateway::LoginOptions;
use nbos_kernel::HistoryBounds;
use nbos_mesh::Address;
use nbos_protocol::Level;
use nbos_protocol::rules::Rules;
use serde::Deserialize;

use super::ClusterConfig;
use crate::config::{Durability, Provider};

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
    /// The provider of hosts, where [`nbos_scheduler::Provider`] has no variant for it. The configuration says `command` then.
    #[serde(skip)]
    pub(crate) platform: Option<Provider>,
    /// Of each `[[node]]`.
    #[serde(rename = "node")]
    pub nodes: Vec<NodeSettings>,
    /// The whole configuration, with the keys that no released struct has.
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
    /// Whether every user may open terminals on the gateway's machine, isolated as their cells are and without GPUs.
    /// Default: `false`.
    pub(crate) user_terminals: bool,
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
    pub(super) name: String,
    /// `mesh`, if it has a host name.
    #[serde(skip)]
    pub(super) named: Option<Address>,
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
        config.with(self).rules()
    }

    /// The highest level at which a node with these settings works.
    pub fn newest_level(&self) -> Level {
        let held = self.upgrade.hold_level.map_or(Level::NEWEST, Level::new);
        held.min(Level::NEWEST)
    }
}
