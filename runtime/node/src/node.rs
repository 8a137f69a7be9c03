//! One node in this process. [`Node::builder`] prepares and starts it; [`run`] is for a program that prepares everything itself.

mod boot;
mod builder;
mod gateway;
mod handle;
mod host;
mod life;
mod membership;
mod operation;
mod plugins;
mod pythons;
mod services;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::boot::Boot;
pub use self::builder::{Builder, Configuration, secrets_of};
pub use self::handle::{Context, Node};
use self::life::Plan;
use self::plugins::Plugins;
use crate::config::{ClusterConfig, Settings};
pub use crate::operation::Reload;
use crate::python::PythonEnv;
use crate::secrets::Secrets;
use crate::stop::Stop;

/// Where a node's things are, and the wish to end that it obeys.
#[derive(Clone, Debug)]
pub struct NodePaths {
    /// The node's own directory.
    pub dir: PathBuf,
    pub python: PythonEnv,
    pub stop: Stop,
}

impl NodePaths {
    /// The state directory, which has the node's own as `nodes/NAME`. An embedded node may have one that stands alone.
    fn state(&self) -> &Path {
        let nodes = self.dir.parent().filter(|nodes| nodes.ends_with("nodes"));
        nodes.and_then(Path::parent).unwrap_or(&self.dir)
    }

    /// Directories of sessions that have no other. Their paths are the same on every host that has its state in the same place.
    fn projects(&self) -> PathBuf {
        self.state().join("projects")
    }
}

/// Runs until `paths.stop` fires, or until something failed that only a new process can mend.
///
/// A `config` that this process has loaded from a file keeps the [`Settings`] of that file.
pub async fn run(config: Arc<ClusterConfig>, name: &str, paths: NodePaths, secrets: Secrets) -> anyhow::Result<()> {
    let settings = crate::config::recall(&config);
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
    let plan = Plan {
        config,
        settings: settings.clone(),
        name: name.to_owned(),
        paths,
        secrets,
        plugins: Plugins {
            reload,
            ..Plugins::default()
        },
    };
    // The future is boxed, so that the caller's crate does not compile the node's start again.
    plan.live(Box::new(drop)).await
}
