//! A node from its start to its end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use nbos_consensus::Health;
use nbos_host::PlannedStops;
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_python::Guard;
use nbos_supervision::{Options, Supervisor, Tree};

use super::{Boot, Context, NodePaths, Plugins};
use crate::config::Config;
use crate::operation::{Operation, Reload, outgrown};
use crate::secrets::Secrets;
use crate::socket_dir;
use crate::stop::Stop;

/// The processes are killed, so only one that waits for a stalled disk or driver takes longer.
const PROCESSES_END_WITHIN: Duration = Duration::from_secs(5);

/// A node that is prepared, and not started yet.
pub(super) struct Plan {
    pub(super) config: Config,
    pub(super) name: String,
    pub(super) paths: NodePaths,
    pub(super) secrets: Secrets,
    pub(super) plugins: Plugins,
}

/// The callback for the moment at which all parts of the node run.
type OnStarted = Box<dyn FnOnce(Context) + Send>;

/// Runs a node without plug-ins, until `paths.stop` fires or until something fails that only a new process can mend.
pub async fn run_node(
    config: Config,
    name: &str,
    paths: NodePaths,
    secrets: Secrets,
    reload: Option<Reload>,
) -> anyhow::Result<()> {
    let plan = Plan {
        config,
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

impl Plan {
    /// Runs the node until its stop fires or it fails. In both cases its actors and processes have ended afterwards.
    pub(super) fn live(self, on_started: OnStarted) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let table = self.config.node_called(&self.name)?;
            if table.gateway.is_some() {
                self.secrets.check_token(&self.config)?;
            }
            let operation = Operation::open(&self.config, &self.paths.dir)?;
            let sockets = socket_dir::make(&self.paths.dir).context("cannot make a temporary directory for sockets")?;
            let guard = crate::program::program()
                .and_then(|program| Guard::start(&program, sockets.path()))
                .map_err(|error| {
                    ErrorCode::GuardMissing.refusal(format!("the guard process cannot be started: {error}"))
                })?;
            let tree = Tree::new(&self.name);
            let root = Supervisor::start(&tree, None, "", Options::one_for_one()).await?;
            let boot = Boot {
                config: &self.config,
                table,
                paths: &self.paths,
                sockets: sockets.path(),
                secrets: &self.secrets,
                plugins: &self.plugins,
                operation: &operation,
                tree: &tree,
                root: &root,
            };
            let outcome = serve(&boot, &guard, on_started).await;
            let stopped = root.stop().await;
            if !guard.close(PROCESSES_END_WITHIN).await {
                tracing::warn!("python processes have not ended in time");
            }
            outcome?;
            Ok(stopped?)
        })
    }
}

async fn serve(boot: &Boot<'_>, guard: &Guard, on_started: OnStarted) -> anyhow::Result<()> {
    let mut parts = boot.start(guard.clone()).await?;
    tracing::info!(node = boot.table.name, "node started");
    on_started(parts.context);
    let outcome = tokio::select! {
        () = wind_down(&boot.paths.stop, parts.stops.as_ref(), boot.config) => Ok(()),
        () = boot.root.ended() => Err(gave_up(boot.tree).into()),
        Some(refusal) = async { parts.lender.as_ref()?.find_rival().await } => Err(refusal.into()),
        Some(refusal) = outgrown(&parts.control, boot.operation.levels.newest) => Err(refusal.into()),
        () = guard.lost() => Err(ErrorCode::GuardMissing.refusal("the guard process ended, and a node runs no cells without it").into()),
        error = Box::pin(boot.keep_seat(&parts.roster, &mut parts.consensus)) => Err(error),
        why = log_failed(parts.health) => Err(ErrorCode::LogFailed.refusal(format!("a write to the log failed: {why}")).into()),
    };
    if let Some(gateway) = parts.gateway {
        gateway.stop().await?;
    }
    outcome
}

/// Returns when the node is asked to end and its cells allow that.
async fn wind_down(stop: &Stop, stops: Option<&PlannedStops>, config: &Config) {
    stop.wait().await;
    tracing::info!("node stops");
    if let Some(stops) = stops {
        tokio::select! {
            biased;
            () = stop.hurried() => {}
            () = stops.wind_down(config.cells.stop_grace()) => {}
        }
    }
}

/// The reason for which the node's top supervisor has ended.
fn gave_up(tree: &Tree) -> Refusal {
    let why = tree.snapshot().last_error;
    ErrorCode::SupervisorGaveUp.refusal(why.unwrap_or_else(|| "the node's supervisor has ended".into()))
}

/// Returns when a write or sync of the log failed: after that only a new process may read it (a failed fsync may have dropped
/// what it should have kept).
async fn log_failed(mut health: tokio::sync::watch::Receiver<Health>) -> Arc<str> {
    let is_failed = |health: &Health| matches!(health, Health::Failed(_));
    let failed = health.wait_for(is_failed).await.ok().map(|health| health.clone());
    match failed {
        Some(Health::Failed(why)) => why,
        // The log went with its node.
        Some(Health::Good | Health::Full) | None => std::future::pending().await,
    }
}
