//! The tables of `cluster.toml` as programs build them by literals. Unknown keys are errors at every level.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{GpuOptions, Refusal};
use serde::{Deserialize, Deserializer};

use crate::config::{Config, EnvironmentTable, NodeAddress, Role};

/// The keys of `cluster.toml`, besides those in [`Settings`](super::Settings).
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// The cluster as a whole.
    #[serde(default)]
    pub cluster: ClusterTable,
    /// One table for each node. A node is one process of the cluster, usually one on each machine.
    #[serde(default, rename = "node")]
    pub nodes: Vec<NodeTable>,
    /// The Python environment in which notebooks run.
    #[serde(default)]
    pub python: PythonTable,
    /// More Python environments. Each is a kernelspec with this name, which notebooks can choose. Give either
    /// `interpreter`, or any of `packages`, `requirements` and `python`.
    #[serde(default)]
    pub environments: BTreeMap<String, EnvironmentTable>,
    /// How kernels start, what they may use, and how they are isolated.
    #[serde(default)]
    pub kernel: nbos_python::Options,
    /// How hosts lend their GPUs to cells.
    #[serde(default)]
    pub gpu: nbos_gpu::Options,
    /// How hosts store and exchange large variables and files.
    #[serde(default)]
    pub objects: nbos_objects::Options,
    /// Where replicas are placed, and when hosts are added and removed.
    #[serde(default)]
    pub scheduler: nbos_scheduler::Options,
    /// The links between nodes.
    #[serde(default)]
    pub mesh: nbos_mesh::Options,
    /// The HTTP server for Jupyter clients and admins.
    #[serde(default)]
    pub gateway: nbos_gateway::Options,
    /// Logins, groups and limits, for a cluster with several users. `nbos token add` works without this table.
    #[serde(default)]
    pub users: nbos_protocol::users::Users,
    /// The prices that `nbos usage` and the metrics use.
    #[serde(default)]
    pub prices: nbos_protocol::rules::Prices,
    /// The audit log of each gateway.
    #[serde(default)]
    pub audit: nbos_gateway::AuditOptions,
    /// What happens to sessions that nobody uses.
    #[serde(default)]
    pub idle: nbos_scheduler::Idle,
}

impl ClusterConfig {
    pub fn node(&self, name: &str) -> Option<&NodeTable> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// As [`Self::node`], for a name that a user has given.
    ///
    /// # Errors
    /// `NB0124`, with the names that there are.
    pub fn node_called(&self, name: &str) -> Result<&NodeTable, Refusal> {
        self.node(name).ok_or_else(|| {
            let known: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
            let known = known.join(", ");
            let why = format!("the configuration has no [[node]] called `{name}`; it has {known}");
            ErrorCode::UnknownNode.refusal(why)
        })
    }

    /// A host that scaling ordered.
    pub fn add_host(&mut self, name: &str, mesh: SocketAddr) {
        self.nodes.push(NodeTable {
            name: name.to_owned(),
            roles: vec![Role::Host],
            mesh,
            gateway: None,
            gpus: Some(self.scheduler.hosts.gpus),
        });
    }

    /// Nodes that have a role, in the order of the file.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &NodeTable> {
        self.nodes.iter().filter(move |node| node.has(role))
    }
}

/// `[cluster]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterTable {
    /// The cluster's name: letters, digits, `-` and `_`. Nodes refuse a node with another cluster name, even if it has
    /// the same secret.
    pub name: String,
    /// The number of replicas of each kernel, each on a different host. With 3, a session survives the loss of any one
    /// host. 1 suits a single machine.
    pub replicas: usize,
}

impl Default for ClusterTable {
    fn default() -> Self {
        Self {
            name: "nbos".into(),
            replicas: 3,
        }
    }
}

/// One `[[node]]`: a process of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeTable {
    /// The node's name, which is also its name as a host: at most 63 letters, digits, `-` and `_`.
    pub name: String,
    /// The jobs of the node.
    pub roles: Vec<Role>,
    /// The address at which other nodes reach this one: an IP address or a host name, and a port. With a host name, the
    /// node listens on all its IPv4 addresses. Default: a free local port with `nbos up`, required otherwise.
    #[serde(default = "no_address", deserialize_with = "address")]
    pub mesh: SocketAddr,
    /// The address at which Jupyter clients reach this node. It is required with the role `gateway`, and not allowed
    /// without it.
    #[serde(default, deserialize_with = "optional_address")]
    pub gateway: Option<SocketAddr>,
    /// The GPUs that this host lends. Give one of the two keys. A host without this table has no GPUs.
    #[serde(default)]
    pub gpus: Option<GpuOptions>,
}

impl NodeTable {
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }
}

impl TryFrom<String> for Role {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).map_err(|why| ErrorCode::ConfigUnknownRole.error(why).to_string())
    }
}

/// `[python]`: the environment that notebooks run in.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PythonTable {
    /// Your own interpreter. Without it, nbos makes a private environment at its first start. `--python` overrides this
    /// key.
    pub interpreter: Option<PathBuf>,
    /// The packages of the private environment, in pip's notation, besides those that kernels need. They are not used
    /// with `interpreter`.
    pub packages: Vec<String>,
}

impl Default for PythonTable {
    fn default() -> Self {
        ClusterConfig::of(Config::default()).python
    }
}

fn no_address() -> SocketAddr {
    NodeAddress::MISSING
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let refuse = |why| serde::de::Error::custom(ErrorCode::ConfigBadAddress.error(why));
    Ok(NodeAddress::parse(&String::deserialize(deserializer)?)
        .map_err(refuse)?
        .local)
}

fn optional_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    address(deserializer).map(Some)
}
