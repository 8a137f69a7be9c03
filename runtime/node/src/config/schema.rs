//! The whole of `cluster.toml` as one value. Unknown keys are errors at every level.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use nbos_gateway::{KernelDefaults, LoginOptions};
use nbos_gpu::internal::TurnOptions;
use nbos_isolation::internal::SharedFolder;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::rules::Rules;
use nbos_protocol::{GpuOptions, Level, NodeName, Refusal};
use serde::Deserialize;

use super::node::{NodeSection, Role};
use super::reader::{ReadError, read};
use super::scaling::{KubernetesSection, Provider, SchedulerSection, SlurmSection};
use super::sections::{
    AuditSection, CellSection, ClusterSection, Durability, EnvironmentSection, GatewaySection, GpuSection,
    HistorySection, IdleSection, KernelSection, MeshSection, ObjectsSection, PricesSection, PythonSection,
    UpgradeSection, UsersSection,
};

/// The configuration must be read with [`Self::parse`], because only its reader knows the fields named `*`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The cluster as a whole.
    pub cluster: ClusterSection,
    /// One table for each node. A node is one process of the cluster, usually one on each machine.
    #[serde(rename = "node")]
    pub nodes: Vec<NodeSection>,
    /// The Python environment in which notebooks run.
    pub python: PythonSection,
    /// More Python environments. Each is a kernelspec with this name, which notebooks can choose. Give either
    /// `interpreter`, or any of `packages`, `requirements` and `python`.
    pub environments: BTreeMap<String, EnvironmentSection>,
    /// How kernels start, what they may use, and how they are isolated.
    pub kernel: KernelSection,
    /// How hosts lend their GPUs to cells.
    pub gpu: GpuSection,
    /// Who gets GPUs when there are too few.
    pub turns: TurnOptions,
    /// How hosts store and exchange large variables and files.
    pub objects: ObjectsSection,
    /// Where replicas are placed, and when hosts are added and removed.
    pub scheduler: SchedulerSection,
    /// The links between nodes.
    pub mesh: MeshSection,
    /// The HTTP server for Jupyter clients and admins.
    pub gateway: GatewaySection,
    /// Logins, groups and limits, for a cluster with several users. `nbos token add` works without this table.
    pub users: UsersSection,
    /// Folders that groups of users share. Each appears as `shared/NAME` in their homes.
    pub shared: BTreeMap<String, SharedFolder>,
    /// The prices that `nbos usage` and the metrics use.
    pub prices: PricesSection,
    /// The audit log of each gateway.
    pub audit: AuditSection,
    /// What happens to sessions that nobody uses.
    pub idle: IdleSection,
    /// How long nbos waits for a running cell when its host is silent, stops or is drained.
    pub cells: CellSection,
    /// How a new version of nbos is taken into use.
    pub upgrade: UpgradeSection,
    /// How much of its past each session keeps, for `%undo` and `%checkout`.
    pub history: HistorySection,
    /// A provider at which people log in with their browsers: OpenID Connect, or JupyterHub.
    pub login: Option<LoginOptions>,
    /// The jobs of `[scheduler.hosts] provider = "slurm"`.
    pub slurm: SlurmSection,
    /// The pods of `[scheduler.hosts] provider = "kubernetes"`.
    pub kubernetes: KubernetesSection,
    /// The configuration as TOML, with the environment's keys and the found ports. Nodes that this process starts or admits get it.
    #[serde(skip)]
    pub text: String,
}

impl Config {
    /// Reads the keys, without checking whether they fit together.
    pub fn parse(text: &str) -> Result<Self, ReadError> {
        Ok(Self {
            text: text.to_owned(),
            ..read(text)?
        })
    }

    pub fn node(&self, name: &str) -> Option<&NodeSection> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// As [`Self::node`], for a name that a user has given.
    ///
    /// # Errors
    /// `NB0124`, with the names that there are.
    pub fn node_called(&self, name: &str) -> Result<&NodeSection, Refusal> {
        self.node(name).ok_or_else(|| {
            let known: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
            let known = known.join(", ");
            let why = format!("the configuration has no [[node]] called `{name}`; it has {known}");
            ErrorCode::UnknownNode.refusal(why)
        })
    }

    /// Adds a host that scaling has ordered.
    pub fn add_host(&mut self, name: &str, mesh: SocketAddr) {
        self.nodes.push(NodeSection {
            name: name.to_owned(),
            roles: vec![Role::Host],
            mesh: mesh.into(),
            gpus: Some(self.scheduler.hosts.options.gpus),
            ..NodeSection::default()
        });
    }

    /// Nodes that have a role, in the order of the file.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &NodeSection> {
        self.nodes.iter().filter(move |node| node.has(role))
    }

    /// The rules of a configuration. Commands may have set others.
    pub fn rules(&self) -> Rules {
        let mut rules = Rules::new(self.cluster.replicas, &self.users.options, self.prices.options.clone());
        let witnesses = self.cluster.witnesses.iter();
        rules.witnesses = witnesses.map(|name| NodeName::from(name.as_str())).collect();
        rules
    }

    /// The highest level at which a node with this configuration works.
    pub fn newest_level(&self) -> Level {
        let held = self.upgrade.hold_level.map_or(Level::NEWEST, Level::new);
        held.min(Level::NEWEST)
    }

    /// Whether this is the configuration of one node that has joined, and not that of a whole cluster.
    pub(crate) fn has_joined(&self) -> bool {
        self.nodes.iter().any(|node| node.joined)
    }

    /// The GPUs that gateways give to new kernels.
    pub(crate) fn kernel_defaults(&self) -> KernelDefaults {
        let hosts = &self.scheduler.hosts;
        let added = (hosts.provider != Provider::None).then_some(hosts.options.gpus);
        let mut gpus = self.nodes.iter().filter_map(|node| node.gpus).chain(added);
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
