//! The ways to start a gateway from [`GatewayOptions`].

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use nbos_accounts::Accounts;
use nbos_control::{ControlHandle, LiveRules};
use nbos_files::Files;
use nbos_mesh::Mesh;
use nbos_protocol::rules::{Prices, Rules};
use nbos_protocol::users::Users;
use nbos_supervision::{SupervisorHandle, Tree};

use crate::server::GatewayPlan;
use crate::{
    AuditOptions, Authenticator, BaseUrl, Error, GatewayHandle, KernelDefaults, LabFiles, LoginOptions, Options,
    UserServerOptions,
};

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

/// The further settings of a gateway, which all have defaults.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct GatewayExtras {
    /// The GPUs that new kernels have without asking.
    pub kernel_defaults: KernelDefaults,
    /// Ways to log in beside the gateway's own, in the order in which they are asked.
    pub authenticators: Vec<Arc<dyn Authenticator>>,
    /// The node's directories that a backup has beside the notebooks, each with its name there.
    pub backed_up: Vec<(&'static str, PathBuf)>,
    /// The rules that the gateway follows. Without them, its options count as the file.
    pub rules: Option<LiveRules>,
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

/// Starts gateways.
pub struct Gateway;

impl Gateway {
    /// Binds the port and starts the gateway's actors as child `gateway` of the supervisor.
    ///
    /// # Errors
    /// [`Error::Bind`] when the port cannot be used, [`Error::Refused`] when supervision fails.
    pub async fn start(
        options: GatewayOptions,
        mesh: Mesh,
        control: ControlHandle,
        _tree: &Tree,
        parent: &SupervisorHandle,
    ) -> Result<GatewayHandle, Error> {
        Self::start_with(options, GatewayExtras::default(), mesh, control, parent).await
    }

    /// As [`Self::start`], with further settings.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_with(
        options: GatewayOptions,
        extras: GatewayExtras,
        mesh: Mesh,
        control: ControlHandle,
        parent: &SupervisorHandle,
    ) -> Result<GatewayHandle, Error> {
        let fixed = || LiveRules::with_fixed_file(control.watch(), Rules::new(0, &options.users, options.prices));
        let plan = GatewayPlan {
            rules: extras.rules.unwrap_or_else(fixed),
            listen: options.listen,
            token: options.token,
            options: options.options,
            lab: options.lab,
            closed: options.closed,
            files: options.files,
            users: options.users,
            disk_reserve: options.disk_reserve,
            accounts: options.accounts,
            audit: options.audit,
            audit_file: options.audit_file,
            kernel_defaults: extras.kernel_defaults,
            authenticators: extras.authenticators,
            backed_up: extras.backed_up,
            shared: nbos_python::internal::SharedFolders::default(),
            shell_wrapper: extras.shell_wrapper,
            base_url: extras.base_url,
            allow_hidden: extras.allow_hidden,
            login: extras.login,
            user_servers: extras.user_servers,
        };
        plan.start(mesh, control, parent).await
    }
}
