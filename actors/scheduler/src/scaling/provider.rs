//! Providers of hosts: the trait, and the two that `cluster.toml` can name.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nbos_control::Provider;
use nbos_mesh::{Mesh, NodeName, PeerState};

use super::command;
use crate::options::Hosts;

/// Starts and stops the machines of hosts that the policy adds, within `min` and `max` of `[scheduler] hosts`.
///
/// The leading control node calls it, for several hosts at once. A call is repeated ten seconds after it has failed or has taken longer
/// than `[scheduler] hosts.within`, and by the next leader. So a second `start` with one name must not start a second host.
///
/// ```
/// use std::net::SocketAddr;
///
/// use nbos_protocol::NodeName;
/// use nbos_scheduler::{HostProvider, Provided, ProviderFuture};
///
/// struct Cloud;
///
/// impl HostProvider for Cloud {
///     fn start<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a> {
///         Box::pin(async move {
///             println!("boot a machine that runs `nbos node {host} --mesh {mesh}`");
///             Ok(Provided::At("10.0.0.7:7601".parse()?))
///         })
///     }
///
///     fn stop<'a>(&'a self, _host: &'a NodeName, _mesh: SocketAddr) -> ProviderFuture<'a> {
///         Box::pin(async { Ok(Provided::Done) })
///     }
/// }
/// ```
pub trait HostProvider: Send + Sync + 'static {
    /// Starts a node of this name with the role `host`. The other nodes look for it at `mesh`, unless the answer names another address.
    fn start<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a>;

    /// Stops a host that has no replicas any more, or that never came up.
    fn stop<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a>;

    /// Whether orders wait in a queue. A host then keeps its place for a week, and `within` counts from the end of its start.
    fn has_queue(&self) -> bool {
        false
    }
}

/// A call of a [`HostProvider`]. Its error goes to the node's log.
pub type ProviderFuture<'a> = BoxFuture<'a, Result<Provided, Box<dyn Error + Send + Sync>>>;

/// How far a provider has got with a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Provided {
    /// The host was started or stopped.
    Done,
    /// The host was started, and has this mesh address.
    At(SocketAddr),
    /// The work goes on elsewhere. The provider is called again within half a second.
    Pending,
}

pub(crate) fn configured_provider(hosts: &Hosts, mesh: &Mesh) -> Option<Arc<dyn HostProvider>> {
    match hosts.provider {
        Provider::None => None,
        Provider::Process => Some(Arc::new(Processes(mesh.clone()))),
        Provider::Command => Some(Arc::new(Commands(hosts.clone()))),
    }
}

/// The provider `process`. `nbos up` reads the orders from the admin API and carries them out, so this only notices a host's end.
struct Processes(Mesh);

impl HostProvider for Processes {
    fn start<'a>(&'a self, _: &'a NodeName, _: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(async { Ok(Provided::Pending) })
    }

    fn stop<'a>(&'a self, host: &'a NodeName, _: SocketAddr) -> ProviderFuture<'a> {
        let has_ended = self.0.peer_state(host) == PeerState::Down;
        Box::pin(async move { Ok(if has_ended { Provided::Done } else { Provided::Pending }) })
    }
}

/// The provider `command`.
struct Commands(Hosts);

impl HostProvider for Commands {
    fn start<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a> {
        self.run(self.0.start.as_deref(), host, mesh)
    }

    fn stop<'a>(&'a self, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a> {
        self.run(self.0.stop.as_deref(), host, mesh)
    }
}

impl Commands {
    fn run<'a>(&'a self, template: Option<&'a str>, host: &'a NodeName, mesh: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(async move {
            tracing::info!(%host, %mesh, "provider's command begins");
            let within = Duration::from_secs(self.0.within);
            let address = command::run(template.unwrap_or_default(), host, mesh, within).await?;
            Ok(address.map_or(Provided::Done, Provided::At))
        })
    }
}
