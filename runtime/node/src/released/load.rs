//! Loads a file into the released structs.

use std::collections::BTreeMap;

use super::recall::remember;
use super::{ClusterConfig, Settings};
use crate::config::{Config, Error, FoundPorts, ONE_MACHINE, Ports, Source};

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: ClusterConfig,
    /// The same after environment and port changes, as TOML: what the nodes are started with.
    pub effective: String,
}

impl Loaded {
    /// The keys that `config` has no field for. Where `effective` is no valid configuration, they have their defaults.
    pub fn settings(&self) -> Settings {
        Config::parse(&self.effective).map(Settings::of).unwrap_or_default()
    }

    pub(super) fn of(config: Config) -> Self {
        Self {
            effective: config.text.clone(),
            config: ClusterConfig::of(config),
        }
    }
}

impl ClusterConfig {
    /// A cluster of one node `h1` with all roles, on free ports of this machine. It has no GPUs, and only the packages that kernels need.
    /// Change its fields as you would change the keys of `cluster.toml`.
    ///
    /// # Errors
    /// The machine has no free ports.
    pub fn single_node() -> Result<Self, Error> {
        let mut config = Self::of(Config::of_text("the built-in configuration", ONE_MACHINE, Ports::Free)?);
        config.nodes.iter_mut().for_each(|node| node.gpus = None);
        config.python.packages.clear();
        Ok(config)
    }
}

/// Reads `source`, lets `environment` override keys (`NBOS_CLUSTER__REPLICAS=1`: two underscores between table and key),
/// sets ports, and checks the result.
pub fn load(source: &Source, environment: &BTreeMap<String, String>, ports: Ports) -> Result<Loaded, Error> {
    Config::load(source, environment, ports)
        .map(Loaded::of)
        .inspect(remember)
}

/// As [`load`], for a cluster whose nodes all run on this machine: addresses that its owner did not choose get the ports in `found`, or
/// others that are free, which `found` then has. Without a configuration of one's own that is every address, `--port` aside.
pub fn load_here(
    source: &Source,
    environment: &BTreeMap<String, String>,
    ports: Ports,
    found: &mut FoundPorts,
) -> Result<Loaded, Error> {
    Config::load_here(source, environment, ports, found)
        .map(Loaded::of)
        .inspect(remember)
}
