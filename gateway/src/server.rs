//! The gateway as a part of a node: starts its actors and its HTTP server.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_accounts::Accounts;
use nbos_contents::Homes;
use nbos_control::{ControlHandle, LiveRules};
use nbos_files::Files;
use nbos_lab::{Lab, LabFiles, ServerParts};
use nbos_mesh::Mesh;
use nbos_protocol::internal::Coded;
use nbos_protocol::time::now_us;
use nbos_protocol::users::Users;
use nbos_python::internal::SharedFolders;
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle};
use nbos_web::Error;
use parking_lot::Mutex;

use crate::app::App;
use crate::audit::{Audit, AuditOptions};
use crate::auth::{Authenticator, Authenticators, LoginOptions};
use crate::base_url::BaseUrl;
use crate::bridge::{BridgeContext, Bridges, Endpoint, EndpointArguments, Registry};
use crate::cluster::Cluster;
use crate::defaults::KernelDefaults;
use crate::events::{self, Feed};
use crate::health::Observer;
use crate::http::{Http, HttpArguments, Threads};
use crate::metrics::Metrics;
use crate::options::Options;
use crate::output_saver::OutputSaver;
use crate::reload::Reloader;
use crate::renames::Renames;
use crate::tls::Certificate;
use crate::user_server::{UserServerOptions, UserServers};

/// Name of the gateway's supervisor under its node's.
const NAME: &str = "gateway";

/// Longest wait for close frames to be written before the server ends.
const GOODBYE: Duration = Duration::from_secs(1);
const GOODBYE_PAUSE: Duration = Duration::from_millis(10);

/// A gateway that is not started yet.
pub struct GatewayPlan {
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
    pub audit: AuditOptions,
    /// Where the audit log is written.
    pub audit_file: PathBuf,
    /// The GPUs that new kernels have without asking.
    pub kernel_defaults: KernelDefaults,
    /// Ways to log in beside the gateway's own, in the order in which they are asked.
    pub authenticators: Vec<Arc<dyn Authenticator>>,
    /// The node's directories that a backup has beside the notebooks, each with its name there.
    pub backed_up: Vec<(&'static str, PathBuf)>,
    pub shared: SharedFolders,
    pub rules: LiveRules,
    /// The command that gives a terminal the Python of its folder's notebooks.
    pub shell_wrapper: Option<nbos_lab::ShellWrapper>,
    pub base_url: BaseUrl,
    /// Whether clients can see and change files whose names begin with a dot.
    pub allow_hidden: bool,
    /// The provider at which people log in.
    pub login: Option<LoginOptions>,
    /// Without them, notebooks cannot be exported and extensions have no server part.
    pub user_servers: Option<UserServerOptions>,
}

/// A running gateway.
pub struct GatewayHandle {
    address: SocketAddr,
    registry: Arc<Registry>,
    metrics: Arc<Metrics>,
    threads: Threads,
    reloader: Reloader,
    parent: SupervisorHandle,
}

impl GatewayPlan {
    /// Binds the port and starts the gateway's actors as child `gateway` of the supervisor.
    ///
    /// # Errors
    /// [`Error::Bind`] when the port cannot be used, [`Error::Refused`] when supervision fails.
    pub async fn start(
        mut self,
        mesh: Mesh,
        control: ControlHandle,
        parent: &SupervisorHandle,
    ) -> Result<GatewayHandle, Error> {
        let (listen, token, options, files, users) = (self.listen, self.token, self.options, self.files, self.users);
        let certificate = options.tls.as_ref().map(Certificate::read).transpose()?;
        let tls = certificate.clone().map(Certificate::server);
        if let Some(warning) = self.login.as_ref().and_then(LoginOptions::warning) {
            tracing::warn!(code = %warning.code, "{}", warning.message);
        }
        if !options.is_protected() && !listen.ip().is_loopback() {
            let error = Error::PlainHttp(listen);
            tracing::warn!(code = %error.error_code(), %error, "the token and all code cross the network unencrypted");
        }
        let unusable = |source| Error::Bind { addr: listen, source };
        let listener = TcpListener::bind(listen).map_err(unusable)?;
        let address = listener.local_addr().map_err(unusable)?;
        let (options, metrics, registry) = (Arc::new(options), Arc::<Metrics>::default(), Arc::<Registry>::default());
        let audit = Audit::open(self.audit_file, self.audit).map_err(|error| Error::Server(error.to_string()))?;
        let supervisor = parent.nest(NAME, nbos_supervision::Options::one_for_one()).await;
        let supervisor = supervisor.map_err(|error| supervision(&error))?;
        let cluster = Arc::new(Cluster::new(mesh.clone(), control.clone()));
        let mut contents = nbos_contents::Options::default();
        (contents.root, contents.homes) = (options.notebooks.clone(), users.homes.clone());
        (contents.max_bytes, contents.trash) = (options.max_contents_bytes, options.trash);
        (contents.closed, contents.reserve, contents.files) = (self.closed, self.disk_reserve, files.clone());
        contents.allow_hidden = self.allow_hidden;
        contents.token.clone_from(&token);
        let folders = crate::rest::folders(&contents, self.backed_up);
        let homes = Arc::new(Homes::new(contents).with_folders(self.shared.clone()));
        if let Some(servers) = &mut self.user_servers {
            servers.folders = self.shared;
        }
        let mut pages = nbos_lab::Options::default();
        pages.files = if options.lab { self.lab } else { LabFiles::default() };
        let user_servers = UserServers::new(
            self.user_servers,
            ServerParts::find(&pages.files),
            cluster.control.clone(),
        );
        homes.directory().clone_into(&mut pages.homes);
        pages.terminals = options.terminals;
        let user_terminals = user_servers.terminals();
        pages.allow_hidden = self.allow_hidden;
        pages.shell_wrapper = self.shell_wrapper;
        self.base_url.prefix().clone_into(&mut pages.prefix);
        (pages.ping_interval, pages.pong_timeout) = (options.ping_interval(), options.pong_timeout());
        let renames = Arc::new(Renames::new(Arc::clone(&cluster), Arc::clone(&homes)));
        let output_saver = Arc::new(OutputSaver {
            renames: Arc::clone(&renames),
            cluster: Arc::clone(&cluster),
            homes: Arc::clone(&homes),
        });
        let context = BridgeContext {
            mesh: mesh.clone(),
            control,
            options: Arc::clone(&options),
            metrics: Arc::clone(&metrics),
            registry: Arc::clone(&registry),
            output_saver: Arc::clone(&output_saver),
        };
        let authenticators = Authenticators::new(
            &token,
            self.authenticators,
            self.login,
            &options,
            users,
            Arc::clone(&cluster),
        )?;
        let reloader = Reloader {
            token: authenticators.token.clone(),
            users: authenticators.users.clone(),
            certificate,
        };
        let app = Arc::new(App {
            authenticators,
            audit,
            rules: self.rules,
            accounts: self.accounts,
            user_servers,
            lab: Arc::new(Lab::new(pages, cluster.control.clone(), mesh.clone()).with_user_terminals(user_terminals)),
            homes,
            folders,
            files,
            output_saver,
            renames,
            options,
            defaults: self.kernel_defaults,
            cluster,
            bridges: Bridges::new(context, supervisor.clone()),
            feed: Feed::new(),
            observer: Observer::default(),
            base_url: self.base_url,
            metrics: Arc::clone(&metrics),
            started_us: now_us(),
        });
        let collect = nbos_contents::internal::collect(Arc::clone(&app.homes));
        let uploads = app
            .files
            .clone()
            .map(|files| nbos_files::internal::collector(files, collect));
        let threads = Threads::default();
        let http = HttpArguments {
            address,
            listener: Arc::new(Mutex::new(Some(listener))),
            tls,
            app,
            threads: threads.clone(),
        };
        for child in uploads.into_iter().chain(children(mesh, http)) {
            if let Err(error) = supervisor.add(child).await {
                let _ = parent.remove(NAME).await;
                return Err(supervision(&error));
            }
        }
        tracing::info!(%address, "gateway listens");
        Ok(GatewayHandle {
            address,
            registry,
            metrics,
            threads,
            reloader,
            parent: parent.clone(),
        })
    }
}

impl GatewayHandle {
    /// Where HTTP is served.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The way to change the gateway while it runs.
    pub fn reloader(&self) -> Reloader {
        self.reloader.clone()
    }

    /// Asks every client to connect again (close code 1012), then stops the server and waits for its threads.
    pub async fn stop(&self) -> Result<(), Error> {
        self.registry.all().iter().for_each(crate::bridge::BridgeRef::shut_down);
        let deadline = Instant::now() + GOODBYE;
        while self.metrics.connections.get() > 0 && Instant::now() < deadline {
            tokio::time::sleep(GOODBYE_PAUSE).await;
        }
        let removed = self.parent.remove(NAME).await;
        self.threads.end().await;
        removed.map_err(|error| supervision(&error))
    }
}

/// The children that a gateway always has, in the order of their start. Bridges come and go beside them.
fn children(mesh: Mesh, http: HttpArguments) -> [ChildSpec; 5] {
    let watched = (mesh.clone(), Arc::clone(&http.app.cluster), http.app.feed.clone());
    let registry = Arc::clone(http.app.bridges.registry());
    let endpoint = EndpointArguments { mesh, registry };
    [
        ChildSpec::actor("endpoint", "endpoint", Restart::Permanent, || Endpoint, endpoint),
        ChildSpec::task_with("events", watched, events::watch),
        ChildSpec::task_with("renames", Arc::clone(&http.app.renames), Renames::watch),
        ChildSpec::task_with("tokens", Arc::clone(&http.app.cluster), Cluster::expire_tokens),
        ChildSpec::actor("http", "http", Restart::Permanent, || Http, http),
    ]
}

fn supervision(error: &nbos_supervision::Error) -> Error {
    Error::Refused(error.refusal())
}
