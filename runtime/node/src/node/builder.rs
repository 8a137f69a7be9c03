//! Prepares a node in an embedder's process, and starts it on threads of its own.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_supervision::ChildSpec;
use tokio::sync::{oneshot, watch};

use super::handle::NodeThread;
use super::life::Plan;
use super::{Context, Node, NodePaths, Plugins};
use crate::config::{self, Config, Ports, Source};
use crate::plugin::policy::Bounds;
use crate::plugin::{Authenticator, GpuDevice, HostProvider, Policy};
use crate::python::PythonEnv;
use crate::secrets::Secrets;
use crate::state_dir::StateDir;
use crate::stop::Stop;

/// A process that was killed lets go of its lock at once; one that is ending may need some seconds.
const LOCK_WITHIN: Duration = Duration::from_secs(10);
/// The longest wait for blocking work at a node's end, such as a write to a stalled disk.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(10);

/// The configuration of [`Node::builder`], which lists what it can be made from.
#[derive(Debug)]
pub struct Configuration(pub(crate) Result<Config, config::Error>);

impl From<&Path> for Configuration {
    fn from(file: &Path) -> Self {
        let source = Source::File(file.into());
        Self(Config::load(&source, &BTreeMap::new(), Ports::AsWritten))
    }
}

/// The choices for a node, before [`Builder::start`].
#[must_use]
pub struct Builder {
    configuration: Configuration,
    name: Option<String>,
    state_dir: PathBuf,
    plugins: Plugins,
}

impl Builder {
    pub(super) fn new(configuration: Configuration) -> Self {
        Self {
            configuration,
            name: None,
            state_dir: StateDir::DEFAULT.into(),
            plugins: Plugins::default(),
        }
    }

    /// Chooses the `[[node]]` of the configuration. A configuration with one node needs no choice.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the directory for the node's state and secrets. Default: `.nbos`.
    pub fn state_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.state_dir = dir.into();
        self
    }

    /// Adds a supervised child, an actor or a loop. `nbos tree` shows it below `plugins`.
    ///
    /// Children start after the node's own parts, in the order of these calls, and stop before them.
    pub fn actor(mut self, make: impl Fn(&Context) -> ChildSpec + Send + Sync + 'static) -> Self {
        self.plugins.actors.push(Box::new(make));
        self
    }

    /// Lends these GPUs in place of those that the node's `gpus` key names. Their indexes count from 0.
    pub fn gpus<D: GpuDevice>(mut self, devices: impl IntoIterator<Item = D>) -> Self {
        let shared = devices.into_iter().map(|device| Arc::new(device) as Arc<dyn GpuDevice>);
        self.plugins.gpus = Some(shared.collect());
        self
    }

    /// Replaces `[scheduler] policy`. `make` is called whenever the policy begins anew, as after a panic. Give every control node the same.
    pub fn policy<P: Policy + 'static>(mut self, make: impl Fn(Bounds) -> P + Send + Sync + 'static) -> Self {
        self.plugins.policy = Some(Arc::new(move |bounds| Box::new(make(bounds))));
        self
    }

    /// Adds a way to log in. The gateway asks it after the cluster's own tokens, and after the ways that were added before.
    pub fn authenticator(mut self, authenticator: impl Authenticator) -> Self {
        self.plugins.authenticators.push(Arc::new(authenticator));
        self
    }

    /// Replaces `[scheduler] hosts.provider`; the other keys of that table still apply. Give every control node the same.
    pub fn host_provider(mut self, provider: impl HostProvider) -> Self {
        self.plugins.provider = Some(Arc::new(provider));
        self
    }

    /// Starts the node, and returns when its parts run. The first start makes the Python environment, which can take minutes.
    ///
    /// # Errors
    /// The configuration is not valid, the state directory or a port is in use, Python cannot be prepared, or this process has a node already.
    pub async fn start(self) -> anyhow::Result<Node> {
        let (stop_handle, stop) = Stop::manual();
        let (started, context) = oneshot::channel();
        let (living, alive) = watch::channel(());
        let thread = std::thread::Builder::new().name("nbos-node".into());
        let handle = thread.spawn(move || {
            let _living = living;
            self.run(stop, started)
        });
        let thread = NodeThread {
            stop: stop_handle,
            alive,
            handle: Some(handle.context("cannot start the node's thread")?),
        };
        match context.await {
            Ok(context) => Ok(Node { context, thread }),
            Err(_) => Err(thread
                .join()
                .await
                .expect_err("invariant: a node ends well only after its start")),
        }
    }

    /// Blocks for the node's whole life. The runtime is the node's alone, so no task outlives it.
    fn run(self, stop: Stop, started: oneshot::Sender<Context>) -> anyhow::Result<()> {
        let config = self.configuration.0?;
        let name = match (self.name, &config.nodes[..]) {
            (Some(name), _) => config.node_called(&name)?.name.clone(),
            (None, [only]) => only.name.clone(),
            (None, _) => {
                let why = "the configuration has several nodes; choose one with `Builder::name`";
                return Err(ErrorCode::UnknownNode.refusal(why).into());
            }
        };
        let _only_node = OnlyNode::claim()?;
        let state = StateDir::open(&self.state_dir)?;
        let secrets = Secrets::for_node(&state, &config, &name)?;
        let _lock = state.lock_node(&name, LOCK_WITHIN)?;
        let table = &config.python;
        let python = PythonEnv::prepare(&state, table.interpreter.as_deref(), &table.packages, &mut |_| {})?;
        let paths = NodePaths {
            dir: state.node_dir(&name)?,
            python,
            stop,
        };
        let plan = Plan {
            config,
            name,
            paths,
            secrets,
            plugins: self.plugins,
        };

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("nbos-worker")
            .enable_all()
            .build();
        let runtime = runtime.context("cannot start the node's threads")?;
        let outcome = runtime.block_on(plan.live(Box::new(|context| drop(started.send(context)))));
        runtime.shutdown_timeout(SHUTDOWN_WITHIN);
        outcome
    }
}

/// The right to run a node in this process. There is one, because ractor's registry of actors is global.
struct OnlyNode;

static IS_CLAIMED: AtomicBool = AtomicBool::new(false);

impl OnlyNode {
    fn claim() -> Result<Self, Refusal> {
        if IS_CLAIMED.swap(true, Ordering::AcqRel) {
            let why = "this process runs a node already; stop that one first, or start another process";
            return Err(ErrorCode::StateInUse.refusal(why));
        }
        Ok(Self)
    }
}

impl Drop for OnlyNode {
    fn drop(&mut self) {
        IS_CLAIMED.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_a_new_cluster_of_one_node_makes_its_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let state = |name: &str| StateDir::open(&dir.path().join(name)).unwrap();
        let secrets = |dir: &str, config: &Config, name: &str| Secrets::for_node(&state(dir), config, name);
        let three = Config::load(&Source::BuiltIn, &Default::default(), Ports::AsWritten).unwrap();
        let mut one = three.clone();
        one.nodes.truncate(1);
        let mut added = one.clone();
        added.add_host("auto-1", "127.0.0.1:7700".parse().unwrap());

        assert_eq!(secrets("three", &three, "h2").unwrap_err().code(), "NB0125");
        assert_eq!(secrets("added", &added, "auto-1").unwrap_err().code(), "NB0125");
        let made = secrets("one", &one, "h1").unwrap();
        fs::create_dir_all(dir.path().join("one/nodes/h1/consensus")).unwrap();
        assert_eq!(secrets("one", &one, "h1").unwrap(), made);
        fs::remove_file(dir.path().join("one/secrets/token")).unwrap();
        assert_eq!(secrets("one", &one, "h1").unwrap_err().code(), "NB0125");

        // A host that scaling adds is given the mesh secret, and serves no clients.
        let given = state("given").secret_file("mesh").unwrap();
        fs::write(given, made.mesh.expose()).unwrap();
        assert_eq!(secrets("given", &added, "auto-1").unwrap().mesh, made.mesh);
    }
}
