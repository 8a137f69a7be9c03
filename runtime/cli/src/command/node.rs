//! `nbos node`.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use nbos_mesh::Address;
use nbos_node::internal::{Config, run_node};
use nbos_node::membership::joined_config;
use nbos_protocol::internal::{Coded, ErrorCode};

use super::join::JoinOptions;
use super::start::{environment, fetch_pages, log_to_stderr, python};
use crate::config::{Ports, Role, Source};
use crate::connection::Connection;
use crate::node::{NodePaths, Reload};
use crate::python::PythonEnv;
use crate::secrets::Secrets;
use crate::state_dir::StateDir;
use crate::stop::Stop;

/// Ours in full; libraries only when something is wrong. ractor_cluster writes whole messages at debug level, and warns of each
/// link that ends, which the mesh says in plain words.
const NODE_LOG: &str = "info,openraft=error,ractor=warn,ractor_cluster=error,actix_server=warn";
/// A process that was killed lets go of its lock at once; one that is ending may need some seconds.
const LOCK_WITHIN: Duration = Duration::from_secs(10);
/// A node gets this long to end when its cells are over; `nbos up` kills it after 10 s.
const ENDS_WITHIN: Duration = Duration::from_secs(9);

/// Run one node of a cluster of several machines
#[derive(Debug, clap::Args)]
pub(super) struct Node {
    /// Name of this node in cluster.toml, or the name under which it joins
    name: String,
    /// Configuration file, the same on every machine. Default: the file that the node got when it joined, else
    /// ./cluster.toml if it exists
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Directory for the node's state. Its `secrets` must be the same as on the other nodes
    #[arg(long, value_name = "DIR", default_value = StateDir::DEFAULT)]
    state_dir: PathBuf,
    /// Mesh address of a node that is not in the configuration: one that joins, or a host that scaling added. Default with
    /// --join: this machine's IP address and port 7601
    #[arg(long, value_name = "ADDRESS")]
    mesh: Option<Address>,
    #[command(flatten)]
    joining: JoinOptions,
    /// Run kernels with this interpreter instead of a private environment
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,
    /// Started by `nbos up`: end with standard input, and take the Python that it prepared
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Node {
    pub(super) async fn run(mut self) -> anyhow::Result<ExitCode> {
        log_to_stderr(NODE_LOG);
        self.joining
            .join(&self.name, self.mesh.as_ref(), &self.state_dir)
            .await?;
        self.config = self.config.or_else(|| joined_config(&self.state_dir, &self.name));
        let (handle, stop) = Stop::on_signals()?;
        if self.supervised {
            handle.fire_at_stdin_eof();
        }
        let source = Source::find(self.config.as_deref());
        let reload = Reload::on_sighup(source.clone(), environment())?;
        let mut config = Config::load(&source, &environment(), Ports::AsWritten)?;
        if let Some(mesh) = self.mesh.filter(|_| config.node(&self.name).is_none()) {
            let needs_ip = || ErrorCode::BadCommandLine.refusal("--mesh takes a host name only with --join");
            config.add_host(&self.name, mesh.numeric().ok_or_else(needs_ip)?);
        }
        let table = config.node_called(&self.name)?;
        if table.has(Role::Host) {
            super::helper::expect(&config).await?;
        }
        let state = StateDir::open(&self.state_dir)?;
        let secrets = Secrets::for_node(&state, &config, &self.name)?;
        let _lock = state.lock_node(&self.name, LOCK_WITHIN)?;
        if !self.supervised
            && let Err(error) = Connection::note_gateways(&state, &config, &self.name)
        {
            tracing::warn!(%error, "commands on this machine need --url");
        }
        let prepared = if self.supervised {
            PythonEnv::read(&state.python_file())
        } else {
            None
        };
        let python = match prepared {
            Some(python) => {
                // A failing disk may have damaged it since `nbos up` looked.
                python.mend()?;
                python
            }
            None => python(&state, self.python.as_deref(), &config)?,
        };
        if table.has(Role::Gateway) && config.gateway.options.lab && !self.supervised {
            fetch_pages(&state, &python);
        }
        let paths = NodePaths {
            dir: state.node_dir(&self.name)?,
            python,
            stop: stop.clone(),
        };

        let grace = nbos_kernel::PlannedStop::of_node(config.cells.stop_grace()).within();
        let running = run_node(config, &self.name, paths, secrets, Some(reload));
        let overdue = async {
            stop.wait().await;
            let _ = tokio::time::timeout(grace, stop.hurried()).await;
            tokio::time::sleep(ENDS_WITHIN).await;
        };
        tokio::select! {
            ended = running => ended.map_err(start_again_if_forked)?,
            () = overdue => tracing::warn!(node = self.name, "node did not end in time, leaving"),
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Replaces the process by a new one of the same node when a group of the control nodes has another history than this node has applied
/// (`NB0318`). Every part of the node has followed that history, and the next start puts it aside.
fn start_again_if_forked(error: anyhow::Error) -> anyhow::Error {
    let code = error.downcast_ref::<nbos_consensus::Error>().map(Coded::error_code);
    let (Some(ErrorCode::LogWentBack), Ok(program)) = (code, crate::program::program()) else {
        return error;
    };
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let failure = Command::new(program).arg0(name).args(arguments).exec();
    error.context(format!("the node cannot start itself again ({failure}); start it"))
}
