//! The gateway as a part of a node: starts its actors and its HTTP server.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use nbos_accounts::Accounts;
use nbos_files::Files;
use nbos_mesh::Mesh;
use nbos_protocol::Refusal;
use nbos_protocol::users::Users;
use nbos_scheduler::ControlHandle;
use nbos_supervision::{ChildSpec, Restart, Supervisor, SupervisorHandle, Tree};
use parking_lot::Mutex;
use ractor::Actor;
use tokio::runtime::Handle;

use crate::app::App;
use crate::audit::{Audit, AuditOptions};
use crate::auth::Door;
use crate::bridge::{BridgeContext, Bridges, Endpoint, EndpointArguments, Registry};
use crate::clock::unix_micros;
use crate::cluster::Cluster;
use crate::contents::Homes;
use crate::defaults::KernelDefaults;
use crate::error::Error;
use crate::events::{Feed, Watcher, WatcherArguments};
use crate::http::{Http, HttpArguments};
use crate::keeper::Keeper;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::pages::{Lab, LabFiles};
use crate::prices::Prices;
use crate::room::Room;
use crate::tls::Tls;

/// Name of the gateway's supervisor under its node's.
const NAME: &str = "gateway";

/// Longest wait for close frames to be written before the server ends.
const GOODBYE: Duration = Duration::from_secs(1);
const GOODBYE_PAUSE: Duration = Duration::from_millis(10);

/// What a gateway is started with.
#[derive(Clone)]
pub struct GatewayOptions {
    /// Where HTTP is served; port 0 takes a free one.
    pub listen: SocketAddr,
    /// The admin's token; not empty.
    pub token: String,
    /// The `[gateway]` table.
    pub options: Options,
    /// JupyterLab's pages, which `[gateway] lab` turns off.
    pub lab: LabFiles,
    /// Directories and files that are never served, as the cluster's own state.
    pub closed: Vec<PathBuf>,
    /// Where hosts have disks of their own: what is changed here gets to the others.
    pub files: Option<Files>,
    pub users: Arc<Users>,
    /// The last bytes on the disk of the homes, of which no user's uploads get all; 0 keeps none.
    pub disk_reserve: u64,
    pub accounts: Accounts,
    pub prices: Prices,
    pub audit: AuditOptions,
    /// Where the audit log is written.
    pub audit_file: PathBuf,
}

/// Starts gateways.
pub struct Gateway;

/// A running gateway.
pub struct GatewayHandle {
    address: SocketAddr,
    registry: Arc<Registry>,
    metrics: Arc<Metrics>,
    parent: SupervisorHandle,
}

impl Gateway {
    /// Binds the port and starts the gateway's actors as child `gateway` of the supervisor.
    ///
    /// # Errors
    /// [`Error::Bind`] when the port cannot be used, [`Error::Refused`] when supervision fails.
    pub async fn start(
        options: GatewayOptions,
        mesh: Mesh,
        control: ControlHandle,
        tree: &Tree,
        parent: &SupervisorHandle,
    ) -> Result<GatewayHandle, Error> {
        Self::start_with(options, KernelDefaults::default(), mesh, control, tree, parent).await
    }

    /// As [`Self::start`], for a gateway whose new kernels have GPUs without asking.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_with(
        GatewayOptions {
            listen,
            token,
            options,
            lab,
            closed,
            files,
            users,
            disk_reserve,
            accounts,
            prices,
            audit,
            audit_file,
        }: GatewayOptions,
        defaults: KernelDefaults,
        mesh: Mesh,
        control: ControlHandle,
        tree: &Tree,
        parent: &SupervisorHandle,
    ) -> Result<GatewayHandle, Error> {
        let tls = options.tls.as_ref().map(Tls::server).transpose()?;
        if !options.is_protected() && !listen.ip().is_loopback() {
            let error = Error::PlainHttp(listen);
            tracing::warn!(code = %error.code(), %error, "the token and all code cross the network unencrypted");
        }
        let listener = TcpListener::bind(listen).map_err(|source| Error::Bind { addr: listen, source })?;
        let address = listener
            .local_addr()
            .map_err(|source| Error::Bind { addr: listen, source })?;
        let (options, metrics, registry) = (Arc::new(options), Arc::<Metrics>::default(), Arc::<Registry>::default());
        let supervisor = Arc::new(OnceLock::new());
        let cluster = Arc::new(Cluster::new(mesh.clone(), control.clone()));
        let homes = Arc::new(Homes::new(&options, &users, &token, &closed, disk_reserve));
        let keeper = Keeper::new(Arc::clone(&cluster), Arc::clone(&homes), files.clone());
        let context = BridgeContext {
            mesh: mesh.clone(),
            control: control.clone(),
            options: Arc::clone(&options),
            metrics: Arc::clone(&metrics),
            registry: Arc::clone(&registry),
            keeper: keeper.clone(),
        };
        let feed = Feed::new();
        let app = Arc::new(App {
            door: Door::new(&token, &options, Arc::clone(&users), Arc::clone(&cluster)),
            audit: Audit::open(audit_file, audit).map_err(|error| Error::Server(error.to_string()))?,
            users,
            accounts,
            prices,
            lab: Lab::new(if options.lab { lab } else { LabFiles::default() }),
            terminals: Default::default(),
            homes,
            keeper,
            files,
            room: Room::new(options.max_contents_bytes),
            options,
            defaults,
            cluster,
            bridges: Bridges::new(context, Arc::clone(&supervisor), Handle::current()),
            feed: feed.clone(),
            metrics: Arc::clone(&metrics),
            started_us: unix_micros(),
        });
        let endpoint = EndpointArguments {
            mesh: mesh.clone(),
            registry: Arc::clone(&registry),
        };
        let watcher = WatcherArguments { mesh, control, feed };
        let http = HttpArguments {
            address,
            listener: Arc::new(Mutex::new(Some(listener))),
            tls,
            app,
        };
        let own = Own {
            tree: tree.clone(),
            path: join(parent.path(), NAME),
            supervisor,
        };
        let spec = own.child(endpoint, watcher, http);
        parent.add(spec).await.map_err(|error| supervision(&error))?;
        tracing::info!(%address, "gateway listens");
        Ok(GatewayHandle {
            address,
            registry,
            metrics,
            parent: parent.clone(),
        })
    }
}

impl GatewayHandle {
    /// Where HTTP is served.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Asks every client to connect again (close code 1012), then stops the server.
    pub async fn stop(&self) -> Result<(), Error> {
        self.registry.all().iter().for_each(crate::bridge::BridgeRef::shut_down);
        let deadline = Instant::now() + GOODBYE;
        while self.metrics.connections.get() > 0 && Instant::now() < deadline {
            tokio::time::sleep(GOODBYE_PAUSE).await;
        }
        self.parent.remove(NAME).await.map_err(|error| supervision(&error))
    }
}

/// The gateway's own supervisor, and where its handle is kept.
#[derive(Clone)]
struct Own {
    tree: Tree,
    path: String,
    supervisor: Arc<OnceLock<SupervisorHandle>>,
}

impl Own {
    fn child(self, endpoint: EndpointArguments, watcher: WatcherArguments, http: HttpArguments) -> ChildSpec {
        ChildSpec::new(NAME, "gateway", Restart::Permanent, move |parent| {
            let (own, endpoint, watcher, http) = (self.clone(), endpoint.clone(), watcher.clone(), http.clone());
            async move {
                let options = nbos_supervision::Options::one_for_one();
                let supervisor = Supervisor::start(&own.tree, Some(parent), &own.path, options).await?;
                supervisor.add(permanent("endpoint", || Endpoint, endpoint)).await?;
                supervisor.add(permanent("events", || Watcher, watcher)).await?;
                supervisor.add(permanent("http", || Http, http)).await?;
                // The handle finds the supervisor by its path, so the first one stays good.
                let cell = supervisor.cell();
                let _ = own.supervisor.set(supervisor);
                Ok(cell)
            }
        })
    }
}

fn permanent<A>(name: &'static str, actor: fn() -> A, arguments: A::Arguments) -> ChildSpec
where
    A: Actor,
    A::Arguments: Clone + Sync,
{
    ChildSpec::actor(name, name, Restart::Permanent, actor, arguments)
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}/{name}")
    }
}

fn supervision(error: &nbos_supervision::Error) -> Error {
    Error::Refused(Refusal::new(error.code(), error.to_string()))
}
