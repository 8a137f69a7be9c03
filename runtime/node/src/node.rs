//! One node: its rooms, started from the ground up, and ended in reverse.

mod gateway;
mod host;
mod pythons;
mod services;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use nbos_consensus::Health;
use nbos_files::Lookout;
use nbos_host::{Lender, NodeActor, PlannedStops};
use nbos_mesh::{Mesh, MeshOptions, NodeName};
use nbos_protocol::{Code, Refusal, Subcode};
use nbos_python::Guard;
use nbos_supervision::{Options, Supervisor, SupervisorHandle, Tree};

use crate::config::{ClusterConfig, NodeTable, Role, Settings};
use crate::control_groups::ControlGroups;
use crate::python::PythonEnv;
use crate::secrets::Secrets;
use crate::socket_dir;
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
pub async fn run(config: Arc<ClusterConfig>, name: &str, paths: NodePaths, secrets: Secrets) -> anyhow::Result<()> {
    run_with(config, &Settings::default(), name, paths, secrets).await
}

/// As [`run`], with the keys that [`Loaded::settings`](crate::config::Loaded::settings) gives.
pub async fn run_with(
    config: Arc<ClusterConfig>,
    settings: &Settings,
    name: &str,
    paths: NodePaths,
    secrets: Secrets,
) -> anyhow::Result<()> {
    let table = config.node(name).ok_or_else(|| {
        Refusal::new(
            Code::UnknownNode,
            format!("the configuration has no [[node]] called `{name}`"),
        )
    })?;
    let tree = Tree::new(name);
    let root = Supervisor::start(&tree, None, "", Options::one_for_one()).await?;
    let sockets = socket_dir::make(&paths.dir).context("cannot make a temporary directory for sockets")?;
    let guard = crate::program::program()
        .and_then(|program| Guard::start(&program, sockets.path()))
        .map_err(|error| Subcode::GuardMissing.refusal(format!("the guard process cannot be started: {error}")))?;
    let boot = Boot {
        config: &config,
        settings,
        table,
        paths: &paths,
        sockets: sockets.path(),
        secrets: &secrets,
        tree: &tree,
        root: &root,
    };
    let mut rooms = boot.start(guard.clone()).await?;
    tracing::info!(node = name, "node started");
    let outcome = tokio::select! {
        () = wind_down(&paths.stop, rooms.stops.as_ref(), settings) => Ok(()),
        () = root.ended() => Err(gave_up(&tree).into()),
        Some(refusal) = async { rooms.lender.as_ref()?.find_rival().await } => Err(refusal.into()),
        () = guard.lost() => Err(Subcode::GuardMissing.refusal("the guard process ended, and a node runs no cells without it").into()),
        error = rooms.consensus.failed() => Err(error.into()),
        why = log_failed(rooms.health) => Err(Refusal::new(Code::LogFailed, format!("a write to the log failed: {why}")).into()),
    };
    if let Some(gateway) = rooms.gateway {
        gateway.stop().await?;
    }
    root.stop().await?;
    outcome
}

/// Returns when the node is asked to end and its cells allow that.
async fn wind_down(stop: &Stop, stops: Option<&PlannedStops>, settings: &Settings) {
    stop.wait().await;
    tracing::info!("node stops");
    if let Some(stops) = stops {
        tokio::select! {
            biased;
            () = stop.hurried() => {}
            () = stops.wind_down(settings.cells.stop_grace()) => {}
        }
    }
}

/// The reason for which the node's top supervisor has ended.
fn gave_up(tree: &Tree) -> Refusal {
    let why = tree.snapshot().last_error;
    Refusal::new(
        Code::SupervisorGaveUp,
        why.unwrap_or_else(|| "the node's supervisor has ended".into()),
    )
}

struct Boot<'a> {
    config: &'a ClusterConfig,
    settings: &'a Settings,
    table: &'a NodeTable,
    paths: &'a NodePaths,
    sockets: &'a Path,
    secrets: &'a Secrets,
    tree: &'a Tree,
    root: &'a SupervisorHandle,
}

struct Rooms {
    consensus: ControlGroups,
    lender: Option<Lender>,
    stops: Option<PlannedStops>,
    gateway: Option<nbos_gateway::GatewayHandle>,
    health: tokio::sync::watch::Receiver<Health>,
}

impl Boot<'_> {
    async fn start(&self, guard: Guard) -> anyhow::Result<Rooms> {
        let mesh = self.mesh().await?;
        mesh.set_patience(self.settings.cells.patience());
        self.beside_root(crate::peers::keep_farewell(mesh.clone(), guard.clone()));
        self.root.add(NodeActor::child(mesh.clone(), self.tree.clone())).await?;
        let mut consensus = self.consensus(&mesh).await?;
        let groups = consensus.groups.clone();
        let control = self.control(&mesh, &mut consensus).await?;
        self.accountant(&mesh, &mut consensus, &control).await?;
        let register = self.register(&mesh, &mut consensus).await?;
        tokio::spawn(crate::peers::follow(mesh.clone(), control.clone(), self.peers()));
        let (mut lender, mut stops) = (None, None);
        let files = match (self.table.has(Role::Host), register) {
            (true, register) => {
                let (files, of_host, planned) = self.host(&mesh, &groups, &control, guard, register).await?;
                (lender, stops) = (Some(of_host), Some(planned));
                files
            }
            // A gateway alone has no kernels, but what people upload there.
            (false, Some(register)) if self.table.has(Role::Gateway) => {
                let supervisor = self.supervisor("objects", Options::one_for_one()).await?;
                let files = self.files(register, self.objects(&mesh, &supervisor).await?, &mesh, &control);
                tokio::spawn(files.clone().keep_tidy());
                Some(files)
            }
            (false, _) => None,
        };
        if let Some(files) = &files {
            self.root.add(Lookout::child(files.clone())).await?;
        }
        let gateway = match self.table.gateway.filter(|_| self.table.has(Role::Gateway)) {
            Some(listen) => Some(self.gateway(listen, &mesh, &control, files).await?),
            None => None,
        };
        Ok(Rooms {
            consensus,
            lender,
            stops,
            gateway,
            health: groups.health(),
        })
    }

    async fn mesh(&self) -> anyhow::Result<Mesh> {
        let options = MeshOptions {
            local: NodeName::from(self.table.name.as_str()),
            listen: self.table.mesh,
            peers: self.peers(),
            secret: nbos_mesh::Secret::new(
                format!("{}/{}", self.config.cluster.name, self.secrets.mesh.expose()).into_bytes(),
            ),
            options: self.config.mesh.clone(),
        };
        Ok(Mesh::start(options, self.tree, self.root).await?)
    }

    /// The nodes of the configuration.
    fn peers(&self) -> BTreeMap<NodeName, SocketAddr> {
        let nodes = self.config.nodes.iter();
        nodes
            .map(|node| (NodeName::from(node.name.as_str()), node.mesh))
            .collect()
    }

    /// Runs a loop for as long as the node's actors do.
    fn beside_root(&self, work: impl Future<Output = ()> + Send + 'static) {
        let root = self.root.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = work => {}
                () = root.ended() => {}
            }
        });
    }

    async fn supervisor(&self, path: &str, options: Options) -> anyhow::Result<SupervisorHandle> {
        Ok(Supervisor::start(self.tree, Some(self.root.cell()), path, options).await?)
    }

    async fn below(&self, parent: &SupervisorHandle, name: &str, options: Options) -> anyhow::Result<SupervisorHandle> {
        let path = format!("{}/{name}", parent.path());
        Ok(Supervisor::start(self.tree, Some(parent.cell()), &path, options).await?)
    }
}

/// Returns when a write or sync of the log failed: after that only a new process may read it (a failed fsync may have dropped
/// what it should have kept).
async fn log_failed(mut health: tokio::sync::watch::Receiver<Health>) -> std::sync::Arc<str> {
    match health
        .wait_for(|health| matches!(health, Health::Failed(_)))
        .await
        .as_deref()
    {
        Ok(Health::Failed(why)) => std::sync::Arc::clone(why),
        // The log went with its node.
        Ok(Health::Good | Health::Full) | Err(_) => std::future::pending().await,
    }
}
