//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod convert;
mod load;
mod parts;
mod recall;
mod settings;
mod start;
mod table;
#[cfg(test)]
mod tests;

use nbos_protocol::internal::Coded;

pub use self::load::{Loaded, load, load_here};
pub use self::parts::Parts;
pub use self::settings::{
    CellSettings, ClusterSettings, GatewaySettings, KernelSettings, KubernetesSettings, NodeSettings, Settings,
    SlurmSettings, UpgradeSettings,
};
pub use self::start::{Plan, last_run_ended, run, run_reloading, run_with, secrets_of};
pub use self::table::{ClusterConfig, ClusterTable, NodeTable, PythonTable};

impl crate::python::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }
}

impl crate::state_dir::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }
}

impl crate::up::Error {
    /// The stable code; its page is `docs/errors/CODE.md`.
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }
}
