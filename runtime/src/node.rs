//! One node: its rooms, started from the ground up, and ended in reverse.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use nbos_accounts::{Accountant, Accounts, Meter};
use nbos_consensus::{GroupId, GroupOptions, Groups, Health};
use nbos_files::{Files, Lookout, Machine, Register, Registrar};
use nbos_gateway::{Gateway, GatewayOptions};
use nbos_gpu::{GpuOptions, Gpus};
use nbos_host::{Host, Lender, NodeActor, PlannedStops};
use nbos_kernel::{HostServices, Sleepers};
use nbos_mesh::{Mesh, MeshOptions, NodeName};
use nbos_objects::Objects;
use nbos_protocol::{Code, Refusal, Subcode};
use nbos_python::{Environments, Guard, PoolKeeper, PythonOptions, Pythons, WarmPool};
use nbos_scheduler::{ControlHandle, ControlMachine, Extent, Planner, Scheduler};
use nbos_supervision::{Intensity, Options, Supervisor, SupervisorHandle, Tree};

use crate::config::{ClusterConfig, NodeTable, Role, Settings};
use crate::control_groups::{self, ControlGroups};
use crate::environments::Catalogue;
use crate::python::PythonEnv;
use crate::secrets::Secrets;
use crate::socket_dir;
use crate::state_dir::StateDir;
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

/// Restarts of replicas that a host tolerates in a window: one bad kernel must not take the host down.
const REPLICA_RESTARTS: u32 = 200;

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

    async fn consensus(&self, mesh: &Mesh) -> anyhow::Result<ControlGroups> {
        let supervisor = self.supervisor("consensus", Options::one_for_one()).await?;
        let dir = self.paths.dir.join("consensus");
        ControlGroups::open(self.config, &dir, mesh, (self.tree, supervisor)).await
    }

    /// The control group's replica on a control node, and every node's handle.
    async fn control(&self, mesh: &Mesh, consensus: &mut ControlGroups) -> anyhow::Result<ControlHandle> {
        let nodes = consensus.nodes();
        let (machine, view) = ControlMachine::new();
        let Some(group) = consensus
            .join(GroupId::control(), Box::new(machine), GroupOptions::control())
            .await?
        else {
            let extent = if self.table.has(Role::Gateway) {
                Extent::Whole
            } else {
                Extent::WithoutPeople
            };
            return Ok(ControlHandle::remote(mesh.clone(), nodes, extent));
        };
        let handle = ControlHandle::local(mesh.clone(), nodes, view.clone()).fed_by(&group);
        let hosts = self.config.with_role(Role::Host);
        let hosts = hosts.map(|node| NodeName::from(node.name.as_str())).collect();
        let arguments = nbos_scheduler::Arguments {
            mesh: mesh.clone(),
            group,
            view,
            replicas: self.config.cluster.replicas,
            users: Arc::new(self.config.users.clone()),
            idle: self.config.idle,
            loads: nbos_scheduler::Loads::default(),
            planner: Planner::new(self.config.scheduler.clone(), hosts, self.config.cluster.replicas),
        };
        self.root.add(Scheduler::child(arguments)).await?;
        Ok(handle)
    }

    /// Control nodes keep the accounts.
    async fn accountant(
        &self,
        mesh: &Mesh,
        consensus: &mut ControlGroups,
        control: &ControlHandle,
    ) -> anyhow::Result<()> {
        let (machine, control) = (nbos_accounts::Machine::default(), control.clone());
        if let Some(group) = consensus
            .join(
                GroupId::new("accounts")?,
                Box::new(machine.clone()),
                GroupOptions::kernel(),
            )
            .await?
        {
            let exists = Arc::new(move |kernel| {
                let view = control.view();
                view.version == 0 || view.kernels.contains_key(&kernel)
            });
            self.root
                .add(Accountant::child(nbos_accounts::Arguments {
                    mesh: mesh.clone(),
                    group,
                    machine,
                    exists,
                }))
                .await?;
        }
        Ok(())
    }

    fn accounts(&self, mesh: &Mesh) -> Accounts {
        Accounts::new(
            mesh.clone(),
            control_groups::members(self.config).into_values().collect(),
        )
    }

    /// The index of files that hosts take from each other, where they have disks of their own.
    async fn register(&self, mesh: &Mesh, consensus: &mut ControlGroups) -> anyhow::Result<Option<Register>> {
        if self.kernels().projects.is_none() {
            return Ok(None);
        }
        let register = Register::new(mesh.clone(), consensus.nodes());
        if let Some(group) = consensus
            .join(
                GroupId::new("files")?,
                Box::new(Machine::of(&register)),
                GroupOptions::kernel(),
            )
            .await?
        {
            let arguments = nbos_files::Arguments {
                mesh: mesh.clone(),
                group,
                register: register.clone(),
            };
            self.root.add(Registrar::child(arguments)).await?;
        }
        Ok(Some(register))
    }

    async fn host(
        &self,
        mesh: &Mesh,
        groups: &Groups,
        control: &ControlHandle,
        guard: Guard,
        register: Option<Register>,
    ) -> anyhow::Result<(Option<Files>, Lender, PlannedStops)> {
        let host = self.supervisor("host", Options::one_for_one()).await?;
        let gpu_supervisor = self.below(&host, "gpus", Options::one_for_one()).await?;
        let object_supervisor = self.below(&host, "objects", Options::one_for_one()).await?;
        let mut often = Options::one_for_one();
        often.intensity = Intensity {
            max_restarts: REPLICA_RESTARTS,
            ..often.intensity
        };
        let replicas = self.below(&host, "replicas", often).await?;
        let foreign = self.below(&host, "foreign", often).await?;
        let warm = self.warm(&host, &guard).await?;
        let pythons = self.pythons(&host, &warm, control, &guard);
        let objects = self.objects(mesh, &object_supervisor).await?;
        let files = register.map(|register| self.files(register, objects.clone(), mesh, control));
        let meter = Meter::new(self.accounts(mesh), Arc::new(self.config.users.clone()));
        self.beside_root(meter.clone().keep_reporting());
        let stops = PlannedStops::new(mesh.local().clone(), control.clone(), replicas.clone());
        self.beside_root(stops.clone().follow_drains(self.settings.cells.drain_grace()));
        let services = HostServices {
            meter,
            kernel_limits: nbos_host::kernel_limits(control.clone(), self.config.users.clone()),
            spill: self.paths.dir.clone(),
            sleepers: Sleepers::new(self.paths.dir.join("asleep"), self.config.idle.sleep_after),
            mesh: mesh.clone(),
            groups: groups.clone(),
            objects,
            files: files.clone(),
            holders: nbos_host::holders(control.clone()),
            gpus: Gpus::start(
                self.table.gpus.unwrap_or(GpuOptions::Simulated(0)),
                &self.config.gpu,
                &self.paths.dir.join("gpus"),
                self.tree,
                &gpu_supervisor,
            )
            .await?,
            control: self
                .config
                .with_role(Role::Control)
                .map(|node| NodeName::from(node.name.as_str()))
                .collect(),
            guard,
            pythons,
            warm,
            options: self.kernels(),
        };
        let lender = Lender::check(mesh, control, &services.gpus, self.config.kernel.is_isolated()).await?;
        let foreign_services = nbos_foreign::Services {
            host: services.clone(),
            sockets: self.sockets.to_owned(),
            lives: self.paths.dir.join("foreign"),
            prefix: self.prefix().map(Path::to_owned),
        };
        let arguments = nbos_host::Arguments {
            services,
            foreign: (foreign_services, foreign),
            control: control.clone(),
            tree: self.tree.clone(),
            replicas,
            replication: u32::try_from(self.config.cluster.replicas)?,
        };
        host.add(Host::child(arguments)).await?;
        Ok((files, lender, stops))
    }

    async fn objects(&self, mesh: &Mesh, supervisor: &SupervisorHandle) -> anyhow::Result<Objects> {
        let dir = self.paths.dir.join("objects");
        Ok(Objects::open_with(&dir, &self.config.objects, mesh, supervisor).await?)
    }

    fn files(&self, register: Register, objects: Objects, mesh: &Mesh, control: &ControlHandle) -> Files {
        let control = control.clone();
        let hosts = Arc::new(move || control.view().hosts.keys().cloned().collect::<Vec<_>>());
        Files::new(
            register,
            objects,
            mesh.clone(),
            self.paths.projects(),
            hosts,
            self.config.kernel.links(),
        )
    }

    /// The zygote, and the kernels started ahead.
    async fn warm(&self, host: &SupervisorHandle, guard: &Guard) -> anyhow::Result<WarmPool> {
        let python = self.python(self.paths.python.clone());
        let (options, policy) = (self.kernels(), self.config.kernel.pool);
        let path = format!("{}/warm", host.path());
        let pool = WarmPool::new(python, &options, guard.clone(), self.tree, &path);
        host.add(PoolKeeper::child(pool.clone(), policy)).await?;
        Ok(pool)
    }

    /// The Pythons of environments, beside the common one.
    fn pythons(&self, host: &SupervisorHandle, common: &WarmPool, control: &ControlHandle, guard: &Guard) -> Pythons {
        let catalogue = Catalogue::new(
            self.config.environments.clone(),
            control.clone(),
            self.python(self.paths.python.clone()),
        );
        let path = format!("{}/pythons", host.path());
        let pythons = Pythons::new(
            common.clone(),
            catalogue.recipes(),
            &self.kernels(),
            guard.clone(),
            self.tree,
            &path,
        );
        tokio::spawn(catalogue.follow(pythons.clone()));
        tokio::spawn(crate::environments::tidy(
            control.clone(),
            self.kernels(),
            pythons.clone(),
            self.paths.python.clone(),
        ));
        pythons
    }

    fn python(&self, env: PythonEnv) -> PythonOptions {
        PythonOptions {
            interpreter: env.interpreter,
            shim_path: env.shim_path,
            socket_dir: self.sockets.to_owned(),
            hash_seed: self.hash_seed(),
        }
    }

    fn kernels(&self) -> nbos_python::Options {
        // Other machines cannot reach a node on this machine's loopback: all nodes are here, and see the same files.
        let is_apart = !self.table.mesh.ip().is_loopback();
        let takes_files = self.config.kernel.take_files.unwrap_or(is_apart);
        let mut options = nbos_python::Options {
            host: self.table.name.clone(),
            state: self.paths.state().to_owned(),
            notebooks: self.config.gateway.notebooks.clone().unwrap_or_else(|| ".".into()),
            store_has_credentials: self.config.objects.s3.is_some(),
            projects: takes_files.then(|| self.paths.projects()),
            environments: Some(Environments {
                below: self.paths.state().join("environments"),
                // Also where the projects themselves are on a disk that all hosts mount: the state directory seldom is.
                travel: is_apart || takes_files,
            }),
            ..self.config.kernel.clone()
        };
        if self.table.gpus == Some(GpuOptions::Nvml) {
            // Only the cells that have leased GPUs see some.
            options.env.entry("CUDA_VISIBLE_DEVICES".to_owned()).or_default();
        }
        options
    }

    /// The same on every node, and known only to nodes.
    fn hash_seed(&self) -> u32 {
        let seed = blake3::derive_key("nbos 2026 hash seed of kernels", self.secrets.mesh.expose().as_bytes());
        u32::from_le_bytes([seed[0], seed[1], seed[2], seed[3]])
    }

    /// What front ends offer besides the cluster's own Python.
    fn kernelspecs(&self) -> BTreeMap<String, String> {
        let tables = self.config.environments.iter();
        tables
            .map(|(name, table)| (name.clone(), table.shown_as(name)))
            .collect()
    }

    /// The environment of the cluster's own Python.
    fn prefix(&self) -> Option<&Path> {
        self.paths.python.interpreter.parent()?.parent()
    }

    /// ipykernel installs them beside the interpreter's `bin`.
    fn logos(&self) -> Option<PathBuf> {
        Some(self.prefix()?.join("share/jupyter/kernels/python3")).filter(|dir| dir.is_dir())
    }

    async fn gateway(
        &self,
        listen: std::net::SocketAddr,
        mesh: &Mesh,
        control: &ControlHandle,
        files: Option<Files>,
    ) -> anyhow::Result<nbos_gateway::GatewayHandle> {
        let kernel = &self.config.kernel;
        let options = GatewayOptions {
            listen,
            token: self.secrets.token.expose().to_owned(),
            options: nbos_gateway::Options {
                kernelspecs: self.kernelspecs(),
                logos: self.logos(),
                ..self.config.gateway.clone()
            },
            lab: crate::python::lab::files(&self.paths.python),
            users: Arc::new(self.config.users.clone()),
            disk_reserve: if kernel.is_isolated() { kernel.disk_reserve } else { 0 },
            accounts: self.accounts(mesh),
            prices: self.config.prices.clone(),
            audit: self.config.audit,
            audit_file: self.paths.dir.join("audit.log"),
            closed: state_of(self.paths),
            files,
        };
        let defaults = self.settings.kernel_defaults(self.config);
        Ok(Gateway::start_with(options, defaults, mesh.clone(), control.clone(), self.tree, self.root).await?)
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

/// What no client may read through a gateway: the state directory, and its parts where people keep other things in it too.
fn state_of(paths: &NodePaths) -> Vec<PathBuf> {
    let own = [paths.dir.clone(), paths.projects()].into_iter();
    let parts = StateDir::parts(paths.state());
    own.chain(parts.into_iter().filter(|_| paths.state() != paths.dir))
        .collect()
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
