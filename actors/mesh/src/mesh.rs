//! The handle through which all other crates use the mesh.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_supervision::{SupervisorHandle, Tree};
use ractor::DerivedActorRef;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{oneshot, watch};

use crate::delivery::{Answer, Responder, Route};
use crate::link::Link;
use crate::send::Refused;
use crate::shared::Shared;
use crate::wire::{Kind, Large, MAX_MESSAGE, MAX_PATH, MAX_WHOLE, Request};
use crate::{
    Address, Delivery, Error, Hold, Incarnation, Membership, NodeName, Options, Peer, PeerState, Secret, StartError,
    Timing, actors, codec, socket, tls,
};

/// The age at which a receiver drops a cast that a partition or a stopped process has held up. Longer than the default `down_after_ms`, so
/// that a short silence loses nothing.
const CAST_TTL: Duration = Duration::from_secs(10);

/// The configuration of a mesh.
#[derive(Debug, Clone)]
pub struct MeshOptions {
    /// This node's name.
    pub local: NodeName,
    /// The address on which it listens.
    pub listen: SocketAddr,
    /// The other nodes, by name; an entry for this one is ignored.
    pub peers: BTreeMap<NodeName, SocketAddr>,
    /// The secret that all nodes share.
    pub secret: Secret,
    /// The `[mesh]` table.
    pub options: Options,
}

/// The state of a peer, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerStatus {
    /// Whether the peer can be counted on.
    pub state: PeerState,
    /// The peer's last incarnation that this node has seen. None before the first link.
    pub incarnation: Option<Incarnation>,
    /// Whether the process of that incarnation is known to have ended. A node knows this of processes on its own machine only.
    pub ended: bool,
    /// When the peer got into this state.
    pub since: Instant,
}

/// A node's connection to all others. A cheap clone.
#[derive(Clone)]
pub struct Mesh(pub(crate) Arc<Shared>);

impl Mesh {
    /// Binds the port and starts the mesh's actors as child `mesh` of the supervisor. Links to peers come up by themselves.
    ///
    /// One mesh at a time in a process, because ractor's process groups are global. The next may start when the actors of this one have
    /// ended.
    ///
    /// # Errors
    /// [`StartError::Bind`], [`StartError::Config`], [`StartError::Tls`], [`StartError::Supervision`].
    pub async fn start(options: MeshOptions, tree: &Tree, supervisor: &SupervisorHandle) -> Result<Self, StartError> {
        Self::start_in(options, Membership::default(), tree, supervisor).await
    }

    /// As [`Self::start`], for a node that knows its cluster already. The peers of both arguments count.
    pub async fn start_in(
        options: MeshOptions,
        mut membership: Membership,
        tree: &Tree,
        supervisor: &SupervisorHandle,
    ) -> Result<Self, StartError> {
        let MeshOptions {
            local,
            listen,
            peers,
            secret,
            options,
        } = options;
        membership.peers.extend(addresses(peers));
        membership.peers.remove(&local);
        if let Some(name) = std::iter::once(&local)
            .chain(membership.peers.keys())
            .find(|name| !name.is_usable())
        {
            return Err(StartError::Config(format!("`{name}` is not a usable node name")));
        }
        if secret.is_empty() {
            return Err(StartError::Config("the secret is empty".to_owned()));
        }
        if let Some(complaint) = options.complaint() {
            return Err(StartError::Config(complaint.to_owned()));
        }
        let safe = Timing::of(&options).applied_to(&options);
        if safe != options {
            tracing::warn!(
                safe.heartbeat_ms,
                safe.suspect_after_ms,
                safe.down_after_ms,
                "times in [mesh] are not safe, these are used instead"
            );
        }
        let options = safe;
        let tls = options.tls.as_ref().map(tls::load).transpose()?;
        let not_bound = |source| StartError::Bind {
            address: listen,
            source,
        };
        let listener = socket::listen(listen).map_err(not_bound)?;
        let address = listener.local_addr().map_err(not_bound)?;
        let me = Peer {
            node: local,
            incarnation: Incarnation::fresh(),
        };
        let shared = Arc::new(Shared::new(me, options, secret, tls, address, membership));
        let path = match supervisor.path() {
            "" => "mesh".to_owned(),
            parent => format!("{parent}/mesh"),
        };
        supervisor
            .add(actors::mesh(shared.clone(), listener, tree.clone(), path))
            .await?;
        Ok(Self(shared))
    }

    /// This node's name.
    pub fn local(&self) -> &NodeName {
        &self.0.me.node
    }

    /// The times by which this node pauses its cells and takes those of others over.
    pub fn timing(&self) -> Timing {
        Timing::of(&self.0.options).with_patience(*self.0.patience.lock())
    }

    /// Sets [`Timing::patience`] for the replicas that start from now on.
    pub fn set_patience(&self, patience: Duration) {
        *self.0.patience.lock() = patience;
    }

    /// The message that tells the present peers that this process has ended.
    pub fn farewell(&self) -> crate::Farewell {
        let peers = self.0.membership.lock().peers.values().cloned().collect();
        crate::Farewell::new(&self.0.secret(), self.incarnation(), peers)
    }

    /// This start of this node.
    pub fn incarnation(&self) -> Incarnation {
        self.0.me.incarnation
    }

    /// From now on the mesh delivers messages for `path` to this actor, which replaces an earlier one. The actor's message type needs
    /// `From<Delivery>` and a `TryFrom` back that succeeds for what `From` made; [`Post`](crate::Post) is such a type, and has an example.
    pub fn register(&self, path: &str, target: DerivedActorRef<Delivery>) {
        self.0.register(path, target);
    }

    /// Removes the actor that is registered at the path.
    pub fn unregister(&self, path: &str) {
        self.0.unregister(path);
    }

    /// Makes the messages for a path wait until the hold is dropped. `screen` sees each first and may answer it instead of giving it back; it
    /// must not block or call this node.
    pub fn hold(&self, path: &str, screen: impl Fn(Delivery) -> Option<Delivery> + Send + Sync + 'static) -> Hold {
        Hold::new(self.0.clone(), path, Box::new(screen))
    }

    /// Asks an endpoint and waits for its answer, for at most `within`. A call is sent at most once, and never again.
    ///
    /// Bodies over 1 MiB travel in pieces, as fast as the receiver takes them. Dropping the future ends the call.
    ///
    /// # Errors
    /// Every variant of [`Error`].
    pub async fn call(&self, to: &NodeName, path: &str, body: Bytes, within: Duration) -> Result<Bytes, Error> {
        check(path, &body, MAX_MESSAGE)?;
        let late = || Error::Timeout {
            node: to.clone(),
            path: path.to_owned(),
            within,
        };
        let work = async {
            if to == self.local() {
                self.call_here(path, body).await
            } else {
                self.call_there(to, path, body, within).await
            }
        };
        tokio::time::timeout(within, work).await.map_err(|_| late())?
    }

    /// Asks an endpoint a question and reads its answer; otherwise as [`Self::call`].
    ///
    /// # Errors
    /// Every variant of [`Error`].
    pub async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        node: &NodeName,
        path: &str,
        question: &Q,
        within: Duration,
    ) -> Result<A, Error> {
        let answer = self.call(node, path, codec::to_bytes(question), within).await?;
        codec::decode(&answer).map_err(|why| Error::Unreadable {
            node: node.clone(),
            path: path.to_owned(),
            why,
        })
    }

    /// Sends to an endpoint without waiting. Casts of one node to one path arrive in order, at most once; after
    /// `Ok` one may still be lost with the link, or dropped after 10 s under way.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Busy`], [`Error::TooLarge`] (over the budget of 8 MiB); on the own node
    /// also [`Error::NoSuchPath`].
    pub fn cast(&self, to: &NodeName, path: &str, body: Bytes) -> Result<(), Error> {
        // A body that can never fit the budget would be `Busy` for ever.
        check(path, &body, self.0.options.budget_bytes.min(MAX_MESSAGE))?;
        if to == self.local() {
            return self.deliver_here(path, body, None);
        }
        let link = self.link(to)?;
        let ttl_ms = millis(CAST_TTL);
        let request = Request {
            path: path.to_owned(),
            ttl_ms,
            call: None,
        };
        let sent = if body.len() <= MAX_WHOLE {
            self.0.post(&link, Kind::Request(request), &body)
        } else {
            self.0.post_burst(&link, Large::Request(request), &body)
        };
        sent.map_err(|refused| match refused {
            Refused::Busy => Error::Busy(to.clone()),
            Refused::Gone | Refused::TooLate => Error::Unreachable(to.clone()),
        })
    }

    /// Whether a node can be counted on. This node is always up, and an unknown one is down.
    pub fn peer_state(&self, node: &NodeName) -> PeerState {
        if node == self.local() {
            return PeerState::Up {
                incarnation: self.incarnation(),
            };
        }
        self.0
            .status
            .borrow()
            .get(node)
            .map_or(PeerState::Down, |status| status.state)
    }

    /// How long ago a node last showed that it hears this one. Unlike [`PeerState`], this includes the time for which this process itself
    /// stood still. Use it for work that must end when contact is lost.
    pub fn silence(&self, node: &NodeName) -> Duration {
        if node == self.local() {
            Duration::ZERO
        } else {
            self.0.silence(node)
        }
    }

    /// Watches the state of all peers. This node is not among them.
    pub fn subscribe(&self) -> watch::Receiver<Arc<BTreeMap<NodeName, PeerStatus>>> {
        self.0.status.subscribe()
    }

    /// Replaces the list of other nodes. Links to nodes that are gone, or have another address, end within 300 ms.
    pub fn set_peers(&self, mut peers: BTreeMap<NodeName, SocketAddr>) {
        peers.remove(self.local());
        self.0.membership.lock().peers = addresses(peers).collect();
    }

    fn link(&self, to: &NodeName) -> Result<Arc<Link>, Error> {
        self.0.link(to).ok_or_else(|| Error::Unreachable(to.clone()))
    }

    fn deliver_here(&self, path: &str, body: Bytes, reply: Option<Responder>) -> Result<(), Error> {
        let delivery = Delivery {
            from: self.0.me.clone(),
            body,
            reply,
        };
        let not_registered = |_| Error::NoSuchPath {
            node: self.local().clone(),
            path: path.to_owned(),
        };
        self.0.deliver(path, delivery).map_err(not_registered)
    }

    async fn call_here(&self, path: &str, body: Bytes) -> Result<Bytes, Error> {
        let (sender, answer) = oneshot::channel();
        self.deliver_here(path, body, Some(Responder::new(Route::Local(sender))))?;
        self.read(self.local(), path, answer.await.ok())
    }

    async fn call_there(&self, to: &NodeName, path: &str, body: Bytes, within: Duration) -> Result<Bytes, Error> {
        let link = self.link(to)?;
        let id = self.0.number();
        let answer = link.expect(id).ok_or_else(|| Error::Unreachable(to.clone()))?;
        let _forget = Forget { link: &link, id };
        let request = Request {
            path: path.to_owned(),
            ttl_ms: millis(within),
            call: Some(id),
        };
        let sent = if body.len() <= MAX_WHOLE {
            self.0.post(&link, Kind::Request(request), &body)
        } else {
            let deadline = tokio::time::Instant::now() + within;
            self.0.post_large(&link, Large::Request(request), &body, deadline).await
        };
        match sent {
            Ok(()) => self.read(to, path, answer.await.ok()),
            Err(Refused::Busy) => Err(Error::Busy(to.clone())),
            Err(Refused::Gone) => Err(Error::Unreachable(to.clone())),
            Err(Refused::TooLate) => Err(Error::Timeout {
                node: to.clone(),
                path: path.to_owned(),
                within,
            }),
        }
    }

    /// Turns an answer into the caller's result. No answer means that the link broke.
    fn read(&self, node: &NodeName, path: &str, answer: Option<Answer>) -> Result<Bytes, Error> {
        match answer {
            Some(Ok(body)) => Ok(body),
            Some(Err(refusal)) => Err(match refusal.error_code().general() {
                ErrorCode::NoSuchPath => Error::NoSuchPath {
                    node: node.clone(),
                    path: path.to_owned(),
                },
                ErrorCode::NodeBusy => Error::Busy(node.clone()),
                _ => Error::Remote(refusal),
            }),
            None => Err(Error::Unreachable(node.clone())),
        }
    }
}

impl fmt::Debug for Mesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Mesh").field(&self.0.me).finish()
    }
}

/// Removes a call from the link's list when its future ends, however it ends.
struct Forget<'a> {
    link: &'a Link,
    id: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.link.forget(self.id);
    }
}

fn addresses(peers: BTreeMap<NodeName, SocketAddr>) -> impl Iterator<Item = (NodeName, Address)> {
    peers.into_iter().map(|(node, address)| (node, address.into()))
}

fn check(path: &str, body: &Bytes, limit: usize) -> Result<(), Error> {
    if path.len() > MAX_PATH {
        return Err(Error::TooLarge {
            size: path.len(),
            limit: MAX_PATH,
        });
    }
    if body.len() > limit {
        return Err(Error::TooLarge {
            size: body.len(),
            limit,
        });
    }
    Ok(())
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
#[path = "mesh_tests.rs"]
mod tests;
