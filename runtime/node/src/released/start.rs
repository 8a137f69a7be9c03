//! The ways to prepare and start nodes with a [`ClusterConfig`].

use std::path::PathBuf;
use std::sync::Arc;

use super::recall::recall;
use super::{ClusterConfig, Loaded, Settings};
use crate::connection::Connection;
use crate::internal::{ClusterPlan, run_node, wait_for_last_run};
use crate::node::{Configuration, NodePaths, Reload};
use crate::python::PythonEnv;
use crate::secrets::{Secret, Secrets};
use crate::state_dir::{Error, Lock, StateDir};
use crate::up::{self, Cluster};

/// Everything a cluster needs to start.
#[derive(Debug)]
pub struct Plan {
    pub state: StateDir,
    /// Of `state`, from [`StateDir::lock_up`]: held while the cluster runs.
    pub lock: Lock,
    pub loaded: Loaded,
    pub secrets: Secrets,
    pub python: PythonEnv,
    /// The `nbos` program, whose command `node` runs one node.
    pub program: PathBuf,
}

/// Runs until `paths.stop` fires, or until something failed that only a new process can mend.
///
/// A `config` that this process has loaded from a file keeps the [`Settings`] of that file.
pub async fn run(config: Arc<ClusterConfig>, name: &str, paths: NodePaths, secrets: Secrets) -> anyhow::Result<()> {
    let settings = recall(&config);
    run_with(config, &settings, name, paths, secrets).await
}

/// As [`run`], with the keys that [`Loaded::settings`](crate::config::Loaded::settings) gives.
pub async fn run_with(
    config: Arc<ClusterConfig>,
    settings: &Settings,
    name: &str,
    paths: NodePaths,
    secrets: Secrets,
) -> anyhow::Result<()> {
    run_reloading(config, settings, name, paths, secrets, None).await
}

/// As [`run_with`], for a node that reads its files again when `reload` says so.
pub async fn run_reloading(
    config: Arc<ClusterConfig>,
    settings: &Settings,
    name: &str,
    paths: NodePaths,
    secrets: Secrets,
    reload: Option<Reload>,
) -> anyhow::Result<()> {
    run_node(config.with(settings), name, paths, secrets, reload).await
}

/// The secrets of the node `name`. Only a node that is a whole new cluster makes its secrets: no other node has them yet.
pub fn secrets_of(state: &StateDir, config: &ClusterConfig, name: &str) -> Result<Secrets, Error> {
    Secrets::for_node(state, &config.alone(), name)
}

/// Returns when the nodes of a run that was killed have ended; their ports are theirs until then.
pub fn last_run_ended(state: &StateDir, config: &ClusterConfig) -> Result<(), Error> {
    wait_for_last_run(state, &config.alone())
}

impl From<ClusterConfig> for Configuration {
    fn from(config: ClusterConfig) -> Self {
        let settings = recall(&config);
        (config, settings).into()
    }
}

impl From<(ClusterConfig, Settings)> for Configuration {
    fn from((config, settings): (ClusterConfig, Settings)) -> Self {
        Self(config.with(&settings).checked("the program's configuration".to_owned()))
    }
}

impl From<Loaded> for Configuration {
    fn from(loaded: Loaded) -> Self {
        let settings = loaded.settings();
        (loaded.config, settings).into()
    }
}

impl Cluster {
    /// Checks the ports, starts every node and writes `connection.json`. Must run inside a tokio runtime.
    pub fn start(plan: Plan) -> Result<Self, up::Error> {
        let mut config = plan.loaded.config.with(&plan.loaded.settings());
        config.text = plan.loaded.effective;
        let plan = ClusterPlan {
            state: plan.state,
            lock: plan.lock,
            config,
            secrets: plan.secrets,
            python: plan.python,
            program: plan.program,
        };
        plan.start()
    }
}

impl Connection {
    /// A cluster none of whose nodes has started: every `pid` is 0.
    pub fn of(config: &ClusterConfig, secrets: &Secrets) -> Self {
        Self::new(&config.alone(), secrets)
    }

    /// Notes the gateways for [`Self::find`], that of the node `name` first.
    pub fn write_for_node(
        state: &StateDir,
        config: &ClusterConfig,
        settings: &Settings,
        name: &str,
    ) -> Result<(), Error> {
        Self::note_gateways(state, &config.with(settings), name)
    }
}

impl Secret {
    /// Refuses a short token if a gateway of this cluster listens beyond loopback. Otherwise it gives the warning for a short token.
    pub fn check_as_token(&self, config: &ClusterConfig) -> Result<Option<String>, Error> {
        self.check_strength(&config.alone())
    }
}
