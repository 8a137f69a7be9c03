//! `cluster.toml`: what it may say, how it is read, and what is refused.
//!
//! [`load`] merges the file with `NBOS_…` environment variables, checks everything that can be checked without starting
//! anything, and reports every mistake in one [`Error`] that names the file, the table and the key.

mod check;
mod environment;
mod error;
mod load;
mod node;
mod parts;
mod ports;
mod reader;
mod scaling;
pub(crate) mod schema;
mod sections;
mod users;

pub use self::environment::EnvironmentTable;
pub use self::error::{Error, Problem};
pub use self::load::{BUILT_IN, ONE_MACHINE, Source};
pub use self::node::Role;
pub(crate) use self::node::{NodeAddress, NodeSection};
pub use self::ports::{FoundPorts, Ports};
pub(crate) use self::scaling::Provider;
pub(crate) use self::schema::Config;
pub use self::sections::Durability;
pub(crate) use self::sections::PythonSection;
pub use crate::released::{
    CellSettings, ClusterConfig, ClusterSettings, ClusterTable, GatewaySettings, KernelSettings, KubernetesSettings,
    Loaded, NodeSettings, NodeTable, Parts, PythonTable, Settings, SlurmSettings, UpgradeSettings, load, load_here,
};
