//! The parts of a node that let it change while it runs: its level, the rules of its file, and the reload at SIGHUP.
//! `monitor` and `readiness` tell others how it is doing.

mod certificates;
mod drift;
mod level;
mod location;
mod monitor;
mod readiness;
mod reload;
mod usage;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use nbos_consensus::{Group, Status};
use nbos_control::{ControlHandle, ControlState, LiveRules};
use nbos_mesh::Mesh;
use nbos_protocol::health::Validity;
use nbos_protocol::rules::Rules;
use nbos_protocol::{Levels, NodeReport};
use nbos_supervision::{ChildSpec, SupervisorHandle};
use tokio::sync::watch;

pub(crate) use self::level::outgrown;
pub use self::level::reported_version;
pub(crate) use self::location::{own_location, report_location};
pub(crate) use self::monitor::Monitor;
pub(crate) use self::readiness::{drain_at_sigusr1, keep_readiness};
pub use self::reload::Reload;
pub(crate) use self::reload::{Reloading, set_mesh_secrets};
use crate::config::{Config, Role};

/// The state of one node that outlives restarts of these parts. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Operation {
    /// The levels at the node's start.
    pub(crate) levels: Levels,
    level_file: level::LevelFile,
    /// The rules of the node's file.
    file: watch::Sender<Rules>,
    /// The configuration of the node's start.
    config: Arc<Config>,
    /// The configuration that the node has read last. Only the parts that SIGHUP changes are in effect.
    reloaded: watch::Sender<Config>,
    /// The certificates that the node has read.
    certificates: watch::Sender<BTreeMap<String, Validity>>,
    /// On a control node, the status of its replica of the control group.
    group: watch::Sender<Option<watch::Receiver<Status>>>,
}

impl Operation {
    /// `dir` is the node's own directory.
    ///
    /// # Errors
    /// `NB0241`, before anything of a higher level is read.
    pub(crate) fn open(config: &Config, dir: &Path) -> anyhow::Result<Self> {
        let level_file = level::LevelFile::of(dir);
        let rules = config.rules();
        if let Some(warning) = rules.warning() {
            tracing::warn!("{warning}");
        }
        Ok(Self {
            levels: level_file.levels(config.newest_level())?,
            level_file,
            file: watch::Sender::new(rules),
            config: Arc::new(config.clone()),
            reloaded: watch::Sender::new(config.clone()),
            certificates: watch::Sender::new(certificates::read(config)),
            group: watch::Sender::default(),
        })
    }

    pub(crate) fn rules(&self, view: watch::Receiver<Arc<ControlState>>) -> LiveRules {
        LiveRules::new(view, self.file.subscribe())
    }

    pub(crate) fn follow_group(&self, control: &Group) {
        self.group.send_replace(Some(control.watch()));
    }

    /// Starts the node's report, and the loops that follow the other nodes. `roles` are this node's.
    pub(crate) async fn start(
        &self,
        mesh: &Mesh,
        control: &ControlHandle,
        roles: &[Role],
        root: &SupervisorHandle,
    ) -> anyhow::Result<()> {
        let digests = self.config.digests(&self.reloaded.borrow(), &[]);
        let mut report = NodeReport::new(self.levels.newest, mesh.incarnation().0, digests);
        report.version = reported_version(report.level);
        let report = watch::Sender::new(report);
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
