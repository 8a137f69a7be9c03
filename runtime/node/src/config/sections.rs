//! The tables of `cluster.toml`, one struct each. A key is a field, and its doc comment is its entry in the reference.
//!
//! A field named `*` has the options of another crate, whose keys stand in the same table.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::environment::EnvironmentTable;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSection {
    /// The cluster's name: letters, digits, `-` and `_`. Nodes refuse a node with another cluster name, even if it has
    /// the same secret.
    pub name: String,
    /// The number of replicas of each kernel, each on a different host. With 3, a session survives the loss of any one
    /// host. 1 suits a single machine.
    pub replicas: usize,
    /// The names of hosts that store sessions without keeping Python processes for them. They run cells only when no
    /// other host of a kernel can.
    pub witnesses: Vec<String>,
}

impl Default for ClusterSection {
    fn default() -> Self {
        Self {
            name: "nbos".into(),
            replicas: 3,
            witnesses: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PythonSection {
    /// Your own interpreter. Without it, nbos makes a private environment at its first start. `--python` overrides this
    /// key.
    pub interpreter: Option<PathBuf>,
    /// The packages of the private environment, in pip's notation, besides those that kernels need. They are not used
    /// with `interpreter`.
    pub packages: Vec<String>,
}

impl Default for PythonSection {
    fn default() -> Self {
        // Pinned so that every machine gets the same environment. numpy 2.2.6 is the last release for Python 3.10, 2.3.5
        // has wheels for 3.11 to 3.14; the others have them for all of these.
        let packages = [
            "numpy==2.2.6; python_version < '3.11'",
            "numpy==2.3.5; python_version >= '3.11'",
            "pandas==2.3.3",
            "scikit-learn==1.7.2",
            "matplotlib==3.10.7",
            "ipywidgets==8.1.8",
            "tqdm==4.67.1",
            "nbformat==5.10.4",
        ];
        Self {
            interpreter: None,
            packages: packages.map(String::from).to_vec(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CellSection {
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

impl Default for CellSection {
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

impl CellSection {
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
#[serde(default, deny_unknown_fields)]
pub struct UpgradeSection {
    /// The highest level at which the node works. While one node is held, the cluster uses no newer messages and
    /// formats, so you can go back to the version before. Default: the newest level of the program.
    pub hold_level: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct KernelSection {
    #[serde(rename = "*")]
    pub options: nbos_python::Options,
    /// The number of GPUs of a new Python kernel whose client names none. Its cells lease them unless they provably use
    /// no GPU. An environment without this key follows `[kernel]`. Default: 1 if a host has real GPUs, else 0.
    pub gpus: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GpuSection {
    #[serde(rename = "*")]
    pub options: nbos_gpu::Options,
    /// The bytes of a host's memory for spare Python processes, with which a notebook changes its GPU without waiting
    /// for its imports. 0 turns them off. Default: a quarter of the host's memory.
    pub spare_memory: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ObjectsSection {
    #[serde(rename = "*")]
    pub options: nbos_objects::Options,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct MeshSection {
    #[serde(rename = "*")]
    pub options: nbos_mesh::Options,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct GatewaySection {
    #[serde(rename = "*")]
    pub options: nbos_gateway::Options,
    /// The path below which browsers reach the gateway, such as `"/nbos/"`. A proxy passes it on unchanged. Requests
    /// without it are served too. Default: `"/"`.
    pub base_url: Option<String>,
    /// Whether clients can see and change files whose names begin with a dot. Default: `false`.
    pub allow_hidden: bool,
    /// Whether the users' servers for exports and extensions can open only their user's home and the installed programs,
    /// where kernels are not isolated. Default: `true` on a node that is no host, because no cell runs beside its secrets.
    pub confine_servers: Option<bool>,
    /// Whether every user may open terminals on the gateway's machine, isolated as their cells are and without GPUs.
    /// Default: `false`.
    pub user_terminals: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct UsersSection {
    #[serde(rename = "*")]
    pub options: nbos_protocol::users::Users,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct PricesSection {
    #[serde(rename = "*")]
    pub options: nbos_protocol::rules::Prices,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct AuditSection {
    #[serde(rename = "*")]
    pub options: nbos_gateway::AuditOptions,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct IdleSection {
    #[serde(rename = "*")]
    pub options: nbos_scheduler::Idle,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct HistorySection {
    #[serde(rename = "*")]
    pub options: nbos_kernel::HistoryBounds,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct EnvironmentSection {
    #[serde(rename = "*")]
    pub options: EnvironmentTable,
    /// The number of GPUs of a new Python kernel whose client names none. Its cells lease them unless they provably use
    /// no GPU. An environment without this key follows `[kernel]`. Default: 1 if a host has real GPUs, else 0.
    pub gpus: Option<u32>,
}

impl GatewaySection {
    /// Reads the certificate of `tls`, as DER.
    pub fn certificate(&self) -> Option<Result<Vec<u8>, nbos_gateway::Error>> {
        self.options.tls.as_ref().map(nbos_gateway::Tls::certificate)
    }
}
