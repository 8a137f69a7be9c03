//! The state that the mesh's actors, tasks and handles share.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nbos_protocol::Levels;
use parking_lot::{Mutex, RwLock};
use ractor::{ActorRef, ActorStatus, DerivedActorRef};
use ractor_cluster::NodeServerMessage;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use crate::hold::Holds;
use crate::link::Link;
use crate::mesh::PeerStatus;
use crate::presence::Presence;
use crate::probe::Readiness;
use crate::{Address, Delivery, Guest, Membership, NodeName, Options, Peer, Secret, Timing, tls};

/// The state of one node's mesh that outlives restarts of its actors.
pub(crate) struct Shared {
    pub me: Peer,
    pub options: Options,
    /// The longest wait for the silent host of a running cell.
    pub patience: Mutex<Duration>,
    /// The secret, and the next one while it is being changed.
    pub secrets: Mutex<(Secret, Option<Secret>)>,
    pub levels: Mutex<Levels>,
    pub tls: Mutex<Option<tls::Context>>,
    /// The address on which this node listens.
    pub address: SocketAddr,
    pub runtime: Handle,
    pub membership: Mutex<Membership>,
    /// Whether connections use TLS even without certificates.
    pub encrypts: AtomicBool,
    pub readiness: Mutex<Readiness>,
    /// The node's queue of machines that want to join.
    pub guests: Mutex<Option<mpsc::Sender<Guest>>>,
    /// The node's queue of tunnels that have been opened to it.
    pub tunnels: Mutex<Option<mpsc::Sender<Box<dyn crate::Duplex>>>>,
    pub status: watch::Sender<Arc<BTreeMap<NodeName, PeerStatus>>>,
    pub node_server: Mutex<Option<ActorRef<NodeServerMessage>>>,
    links: RwLock<HashMap<NodeName, Arc<Link>>>,
    /// When each peer last showed over any link that it hears this node, in microseconds of this node's clock.
    heard: Mutex<HashMap<NodeName, Arc<AtomicU64>>>,
    endpoints: RwLock<HashMap<String, DerivedActorRef<Delivery>>>,
    pub holds: RwLock<Holds>,
    start: Instant,
    /// Tells peers on this machine that this process runs.
    _presence: Option<Presence>,
    /// Numbers calls, large transfers and links.
    next: AtomicU64,
}

impl Shared {
    pub(crate) fn new(
        me: Peer,
        options: Options,
        secret: Secret,
        tls: Option<tls::Context>,
        address: SocketAddr,
        membership: Membership,
    ) -> Self {
        let presence = Presence::show(me.incarnation)
            .inspect_err(|error| tracing::warn!(%error, "peers on this machine cannot see at once when this node ends"))
            .ok();
        // Nodes whose clocks agree then send their heartbeats at the same moments, and each wakes once to send and to answer.
        let period = u128::from(options.heartbeat_ms.max(1)) * 1_000_000;
        let phase = Duration::from_nanos_u128(nbos_protocol::time::now().as_nanos() % period);
        Self {
            me,
            options,
            patience: Mutex::new(Timing::default().patience()),
            secrets: Mutex::new((secret, None)),
            levels: Mutex::new(Levels::ALL),
            tls: Mutex::new(tls),
            address,
            runtime: Handle::current(),
            encrypts: AtomicBool::new(membership.is_encrypted),
            membership: Mutex::new(membership),
            readiness: Mutex::default(),
            guests: Mutex::new(None),
            tunnels: Mutex::new(None),
            status: watch::Sender::default(),
            node_server: Mutex::new(None),
            links: RwLock::default(),
            heard: Mutex::default(),
            _presence: presence,
            endpoints: RwLock::default(),
            holds: RwLock::default(),
            start: Instant::now().checked_sub(phase).unwrap_or_else(Instant::now),
            next: AtomicU64::new(1),
        }
    }

    /// Time since the mesh started. All pure parts use this clock.
    pub(crate) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// The same time in microseconds, as it is sent to peers.
    pub(crate) fn micros(&self) -> u64 {
        u64::try_from(self.now().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// The certificates of `[mesh.tls]`, as they were read last.
    pub(crate) fn tls(&self) -> Option<tls::Context> {
        self.tls.lock().clone()
    }

    /// The secret with which this node signs.
    pub(crate) fn secret(&self) -> Secret {
        self.secrets.lock().0.clone()
    }

    /// Every secret that this node accepts.
    pub(crate) fn secrets(&self) -> Vec<Secret> {
        let (secret, next) = self.secrets.lock().clone();
        std::iter::once(secret).chain(next).collect()
    }

    pub(crate) fn knows(&self, node: &NodeName) -> bool {
        self.address_of(node).is_some()
    }

    pub(crate) fn address_of(&self, node: &NodeName) -> Option<Address> {
        self.membership.lock().peers.get(node).cloned()
    }

    pub(crate) fn encrypts(&self) -> bool {
        self.encrypts.load(Ordering::Relaxed)
    }

    pub(crate) fn link(&self, node: &NodeName) -> Option<Arc<Link>> {
        self.links.read().get(node).cloned()
    }

    /// When the peer last showed that it hears this node. All links to the peer share the value.
    pub(crate) fn heard(&self, node: &NodeName) -> Arc<AtomicU64> {
        self.heard.lock().entry(node.clone()).or_default().clone()
    }

    /// How long ago the peer last showed that it hears this node. For a peer that never did, the time since the mesh started.
    pub(crate) fn silence(&self, node: &NodeName) -> Duration {
        let heard = self
            .heard
            .lock()
            .get(node)
            .map_or(0, |heard| heard.load(Ordering::Relaxed));
        self.now().saturating_sub(Duration::from_micros(heard))
    }

    pub(crate) fn link_up(&self, link: Arc<Link>) {
        self.links.write().insert(link.peer.node.clone(), link);
    }

    /// Ends the link to a node, unless a newer one has taken its place.
    pub(crate) fn link_down(&self, node: &NodeName, id: u64) {
        let mut links = self.links.write();
        if links.get(node).is_some_and(|link| link.id == id) {
            let link = links.remove(node);
            drop(links);
            link.iter().for_each(|link| link.close());
        }
    }

    pub(crate) fn all_links_down(&self) {
        let links = std::mem::take(&mut *self.links.write());
        links.values().for_each(|link| link.close());
    }

    pub(crate) fn register(&self, path: &str, target: DerivedActorRef<Delivery>) {
        self.endpoints.write().insert(path.to_owned(), target);
    }

    pub(crate) fn unregister(&self, path: &str) {
        self.endpoints.write().remove(path);
    }

    /// Hands a message to the endpoint at the path. Returns the message when no actor is there.
    pub(crate) fn deliver(&self, path: &str, delivery: Delivery) -> Result<(), Delivery> {
        // The lock lasts until the message is in a mailbox, so that no message gets there after a hold has begun.
        let holds = self.holds.read();
        let Some(held) = holds.get(path) else {
            return self.pass(path, delivery);
        };
        held.take(delivery);
        Ok(())
    }

    /// As [`Self::deliver`], past a hold.
    pub(crate) fn pass(&self, path: &str, delivery: Delivery) -> Result<(), Delivery> {
        let target = self.endpoints.read().get(path).cloned();
        let Some(target) = target else { return Err(delivery) };
        // For an actor that has ended, `send_message` would rely on the endpoint's `TryFrom`. This check avoids that.
        if target.get_status() >= ActorStatus::Stopping {
            return Err(delivery);
        }
        match target.send_message(delivery) {
            Ok(()) => Ok(()),
            Err(ractor::MessagingErr::SendErr(delivery)) => Err(delivery),
            Err(error) => {
                tracing::debug!(path, %error, "endpoint does not take messages");
                Ok(())
            }
        }
    }
}
