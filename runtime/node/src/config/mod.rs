//! `cluster.toml`: what it may say, how it is read, and what is refused.
//!
//! [`load`] merges the file with `NBOS_…` environment variables, checks everything that can be checked without starting
//! anything, and reports every mistake in one [`Error`] that names the file, the table and the key.

mod check;
mod environment;
mod error;
mod load;
mod parts;
mod ports;
mod recall;
mod settings;
mod table;
mod users;

pub use self::environment::EnvironmentTable;
pub use self::error::{Error, Problem};
pub use self::load::ONE_MACHINE;
pub use self::load::{BUILT_IN, Loaded, Source, load, load_here};
pub use self::parts::Parts;
pub use self::ports::{FoundPorts, Ports};
pub(crate) use self::recall::recall;
pub(crate) use self::settings::Platform;
pub use self::settings::{
    CellSettings, ClusterSettings, Durability, GatewaySettings, KernelSettings, KubernetesSettings, NodeSettings,
    Settings, SlurmSettings, UpgradeSettings,
};
pub use self::table::{ClusterConfig, ClusterTable, NodeTable, PythonTable, Role};
