//! Connects to a peer's port for bulk bytes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nbos_mesh::{Duplex, Mesh, NodeName, PeerState, codec};
use nbos_protocol::internal::Coded;

use crate::wire::{PATH, PURPOSE, Port, Question};

/// Longest wait for a peer to tell its port. The peer has nothing to look up.
const ASK_PORT: Duration = Duration::from_secs(2);

/// A way to reach peers: the mesh, or in tests another store in the same process.
pub(crate) trait Dial: Send + Sync {
    /// Makes a new connection, or tells why there is none.
    fn dial<'a>(&'a self, to: &'a NodeName) -> BoxFuture<'a, Result<Box<dyn Duplex>, String>>;

    /// Whether the peer seems to be up, so that it is worth asking before others.
    fn is_up(&self, node: &NodeName) -> bool;
}

impl Dial for Mesh {
    fn dial<'a>(&'a self, to: &'a NodeName) -> BoxFuture<'a, Result<Box<dyn Duplex>, String>> {
        Box::pin(async move {
            let mesh = |error: nbos_mesh::Error| format!("{}, {error}", error.error_code());
            let codec = |error: codec::Error| format!("{}, {error}", error.error_code());
            let question = codec::encode(&Question::WhichPort).map_err(codec)?;
            let answer = self.call(to, PATH, question, ASK_PORT).await.map_err(mesh)?;
            let Port(port) = codec::decode(&answer).map_err(codec)?;
            let channel = self.dial_port(port, to, PURPOSE).await;
            let channel = channel.map_err(|error| format!("{}, {}", error.code, error.reason))?;
            Ok(channel.stream)
        })
    }

    fn is_up(&self, node: &NodeName) -> bool {
        matches!(self.peer_state(node), PeerState::Up { .. })
    }
}

pub(crate) type Dialer = Arc<dyn Dial>;
