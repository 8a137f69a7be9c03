//! The parts of a node that let it change while it runs: its level, the rules of its file, and the reload at SIGHUP.

mod drift;
mod level;
mod reload;

use std::path::Path;
use std::sync::Arc;

use nbos_control::{ControlHandle, ControlState, LiveRules};
use nbos_mesh::Mesh;
use nbos_protocol::rules::Rules;
use nbos_protocol::{Levels, NodeReport};
use nbos_supervision::{ChildSpec, SupervisorHandle};
use tokio::sync::watch;

pub(crate) use self::level::outgrown;
pub use self::reload::Reload;
pub(crate) use self::reload::{Reloading, set_mesh_secrets};
use crate::config::{ClusterConfig, Parts, Role, Settings};

/// The state of one node that outlives restarts of these parts. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Operation {
    /// The levels at the node's start.
    pub(crate) levels: Levels,
    level_file: level::LevelFile,
    /// The rules of the node's file.
    file: watch::Sender<Rules>,
    /// The configuration with which the node runs.
    parts: watch::Sender<Parts>,
}

impl Operation {
    /// `dir` is the node's own directory.
    ///
    /// # Errors
    /// `NB0241`, before anything of a higher level is read.
    pub(crate) fn open(config: &ClusterConfig, settings: &Settings, dir: &Path) -> anyhow::Result<Self> {
        let level_file = level::LevelFile::of(dir);
        let rules = settings.rules(config);
        if let Some(warning) = rules.warning() {
            tracing::warn!("{warning}");
        }
        Ok(Self {
            levels: level_file.levels(settings.newest_level())?,
            level_file,
            file: watch::Sender::new(rules),
            parts: watch::Sender::new(Parts::of(config, settings)),
        })
    }

    pub(crate) fn rules(&self, view: watch::Receiver<Arc<ControlState>>) -> LiveRules {
        LiveRules::new(view, self.file.subscribe())
    }

    /// Starts the node's report, and the loops that follow the other nodes. `roles` are this node's.
    pub(crate) async fn start(
        &self,
        mesh: &Mesh,
        control: &ControlHandle,
        roles: &[Role],
        root: &SupervisorHandle,
    ) -> anyhow::Result<()> {
        let digests = self.parts.borrow().digests(&[]);
        let report = watch::Sender::new(NodeReport::new(self.levels.newest, mesh.incarnation().0, digests));
        root.add(nbos_host::reporter(mesh.clone(), report.subscribe())).await?;
        let supervisor = root.nest("operation", nbos_supervision::Options::one_for_one()).await?;
        let node = (self.clone(), mesh.clone(), control.clone());
        let compare = |((operation, mesh, control), report)| drift::keep_comparing(operation, mesh, control, report);
        supervisor
            .add(ChildSpec::task_with("drift", (node.clone(), report), compare))
            .await?;
        let follow = |(operation, mesh, control)| level::follow(operation, mesh, control);
        supervisor.add(ChildSpec::task_with("level", node, follow)).await?;
        // Every cluster has gateways, and one that asks is enough.
        if roles.contains(&Role::Gateway) {
            let raise = |(mesh, control)| level::keep_raising(mesh, control);
            let asker = (mesh.clone(), control.clone());
            supervisor
                .add(ChildSpec::task_with("raise-level", asker, raise))
                .await?;
        }
        Ok(())
    }
}
