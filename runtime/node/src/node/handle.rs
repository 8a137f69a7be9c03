//! A running node, as its embedder holds it.

use std::fmt;
use std::ops::Deref;
use std::thread::JoinHandle;
use std::time::Duration;

use nbos_control::ControlHandle;
use nbos_mesh::{Mesh, NodeName, PeerState};
use nbos_protocol::Refusal;
use nbos_protocol::internal::ErrorCode;
use nbos_supervision::Tree;
use tokio::sync::watch;

use super::{Boot, Builder, Configuration};
use crate::client::{self, Client, Events};
use crate::connection::Connection;
use crate::stop::StopHandle;

/// The longest wait of [`Context::ready`], which is that of `nbos up`.
const READY_WITHIN: Duration = Duration::from_secs(60);
const READY_POLL: Duration = Duration::from_millis(20);

/// A node that runs in this process, on threads of its own. It has the methods of its [`Context`] too.
///
/// Dropping the handle stops the node at once, without waiting for its end.
#[derive(Debug)]
pub struct Node {
    pub(super) context: Context,
    pub(super) thread: NodeThread,
}

/// The thread that owns the node's runtime and its lock.
#[derive(Debug)]
pub(super) struct NodeThread {
    pub(super) stop: StopHandle,
    /// The channel closes when the thread has let go of everything.
    pub(super) alive: watch::Receiver<()>,
    pub(super) handle: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Node {
    /// Begins a node from a [`ClusterConfig`](crate::config::ClusterConfig), a [`Loaded`](crate::config::Loaded) configuration, or the
    /// path of a `cluster.toml`.
    pub fn builder(configuration: impl Into<Configuration>) -> Builder {
        Builder::new(configuration.into())
    }

    /// Returns when the node has ended by a failure. [`Node::stop`] then gives the error.
    pub async fn ended(&self) {
        self.thread.ended().await;
    }

    /// Stops the node as SIGTERM stops `nbos node`: running cells get `[cells] stop_grace` to end. Afterwards none of the node's tasks,
    /// processes and locks is left, and the sessions continue at the next start.
    ///
    /// # Errors
    /// The failure that ended the node, if one did.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.thread.stop.fire_gently();
        self.thread.join().await
    }
}

impl Deref for Node {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl NodeThread {
    async fn ended(&self) {
        while self.alive.clone().changed().await.is_ok() {}
    }

    pub(super) async fn join(mut self) -> anyhow::Result<()> {
        self.ended().await;
        let outcome = self.handle.take().map_or(Ok(Ok(())), JoinHandle::join);
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        self.stop.fire();
    }
}

/// The ways into a running node, for its embedder and for the embedder's actors. A cheap clone.
#[derive(Clone)]
pub struct Context {
    client: Client,
    tree: Tree,
    mesh: Mesh,
    control: ControlHandle,
    runtime: tokio::runtime::Handle,
    replicas: usize,
}

impl Context {
    pub(super) fn new(boot: &Boot<'_>, mesh: Mesh, control: ControlHandle) -> anyhow::Result<Self> {
        let mut nodes = Connection::new(boot.config, boot.secrets).nodes;
        nodes.sort_by_key(|node| node.name != boot.table.name);
        let urls = nodes.iter().filter_map(|node| node.gateway.as_deref());
        let mut client = match urls.clone().next() {
            Some(_) => Client::new(urls, boot.secrets.token.expose())?,
            // The configuration of a node that has joined lists no other node.
            None => client::internal::client_without_gateways(),
        };
        // A node without a gateway may not have the certificate's file.
        if let Some(Ok(certificate)) = boot.config.gateway.certificate() {
            client = client.trusting(&certificate);
        }
        Ok(Self {
            client,
            tree: boot.tree.clone(),
            mesh,
            control,
            runtime: tokio::runtime::Handle::current(),
            replicas: boot.config.cluster.replicas,
        })
    }

    /// Waits until a kernel can start, which needs as many hosts as a kernel has replicas.
    ///
    /// # Errors
    /// Too few hosts are up after a minute. The node goes on waiting for them, and you can call this again.
    pub async fn ready(&self) -> Result<(), Refusal> {
        let enough = async {
            while self.hosts_up() < self.replicas {
                tokio::time::sleep(READY_POLL).await;
            }
        };
        tokio::time::timeout(READY_WITHIN, enough).await.map_err(|_| {
            let (up, seconds) = (self.hosts_up(), READY_WITHIN.as_secs());
            ErrorCode::ClusterNotReady.refusal(format!("{up} of {} hosts are up after {seconds} s", self.replicas))
        })
    }

    /// A client with the admin's token, which only a node with the role `gateway` has. It asks this node's gateway first, and then the others of the configuration.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Follows the cluster's kernels, hosts and leases from now on.
    ///
    /// # Errors
    /// No gateway answers, or this node lacks the role `gateway` and so the admin's token.
    pub async fn events(&self) -> Result<Events, client::Error> {
        self.client.events().await
    }

    /// The supervision tree of this node, which `nbos tree` shows.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// The links to the other nodes. An actor registers a path here, and any node can call it.
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The runtime of the node's actors and tasks, for example for its metrics.
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    /// A host counts when the process that is up has registered itself: the record of an earlier one outlives a restart.
    fn hosts_up(&self) -> usize {
        let is_up = |name: &NodeName, registered| matches!(self.mesh.peer_state(name), PeerState::Up { incarnation } if incarnation.0 == registered);
        let view = self.control.view();
        view.hosts
            .iter()
            .filter(|(name, host)| is_up(name, host.incarnation))
            .count()
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Context").field(&self.tree.node()).finish()
    }
}
