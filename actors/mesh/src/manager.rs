//! The LinkManager: owns the connections to all peers and performs what each peer's `Machine` decides.

use std::collections::{BTreeMap, HashMap};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_protocol::internal::Coded;
use nbos_supervision::SpawnTask;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use ractor_cluster::node::NodeServerSessionInformation;
use ractor_cluster::{NodeEventSubscription, NodeServerMessage};
use tokio::net::TcpListener;
use tokio::task::AbortHandle;
use uuid::Uuid;

use crate::accept::{self, LogGate};
use crate::gate::{Gate, GatedStream};
use crate::handshake::{self, Proved};
use crate::link::Link;
use crate::mesh::PeerStatus;
use crate::peer::{Action, Event, Failure, LinkId, Machine, Side};
use crate::shared::Shared;
use crate::socket::Socket;
use crate::wire::Kind;
use crate::{Address, Incarnation, NodeName, Timing, presence, socket};

/// How often machines look at the clock while a peer is not up.
const TICK: Duration = Duration::from_millis(100);
/// The labels by which `ractor_cluster` tells connections apart begin with this.
const LABEL: &str = "link-";

pub(crate) struct LinkManager;

pub(crate) enum Message {
    Tick,
    /// A connection, accepted or dialed, has passed the handshake.
    Authenticated(Box<Proved>),
    DialFailed {
        node: NodeName,
        failure: Failure,
    },
    Probed {
        node: NodeName,
        failure: Failure,
    },
    /// The guard of a peer says that this process has ended.
    Ended(Incarnation),
    SessionReady(LinkId),
    SessionGone(LinkId),
}

/// This message never leaves the node.
impl ractor::Message for Message {}

pub(crate) struct State {
    shared: Arc<Shared>,
    peers: BTreeMap<NodeName, Entry>,
    /// The peer of each connection.
    owners: HashMap<LinkId, NodeName>,
    /// Sends the next tick.
    timer: AbortHandle,
}

struct Entry {
    address: Address,
    /// While the newest connection has no TLS: the time from which one with TLS may be dialed in its place.
    encrypt_from: Option<Duration>,
    machine: Machine,
    since: Instant,
    /// Connections that have not been admitted yet.
    waiting: HashMap<LinkId, Proved>,
    /// The incarnation of the peer's process if it runs on the same machine: then this node can see it end.
    beside: Option<Incarnation>,
    /// Failed dials are logged when they begin, and then now and then.
    log: LogGate,
}

impl Actor for LinkManager {
    type Msg = Message;
    type State = State;
    type Arguments = (Arc<Shared>, Arc<TcpListener>);

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        (shared, listener): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        // Sessions of an earlier manager have no owner any more.
        shared.all_links_down();
        let node_server = shared
            .node_server
            .lock()
            .clone()
            .ok_or("the node server is not there")?;
        let subscription = Box::new(Sessions(myself.clone()));
        node_server.send_message(NodeServerMessage::SubscribeToEvents {
            id: "nbos".to_owned(),
            subscription,
        })?;
        myself.spawn_task(accept::run(shared.clone(), listener, myself.clone()));
        let mut state = State {
            timer: myself.send_after(TICK, || Message::Tick).abort_handle(),
            shared,
            peers: BTreeMap::new(),
            owners: HashMap::new(),
        };
        state.reconcile();
        state.publish();
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Tick => state.tick(&myself),
            Message::Authenticated(proved) => state.authenticated(&myself, *proved),
            Message::DialFailed { node, failure } => {
                let event = Event::DialFailed {
                    failure,
                    jitter: jitter(),
                };
                state.step(&myself, &node, event);
            }
            Message::Probed { node, failure } => state.step(&myself, &node, Event::Probed { failure }),
            Message::Ended(incarnation) => {
                let peer = state
                    .peers
                    .iter()
                    .find(|(_, it)| it.machine.incarnation() == Some(incarnation));
                if let Some(node) = peer.map(|(node, _)| node.clone()) {
                    state.step(&myself, &node, Event::Ended);
                }
            }
            Message::SessionReady(link) => state.ready(&myself, link),
            Message::SessionGone(link) => state.gone(&myself, link),
        }
        state.publish();
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Message>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.shared.all_links_down();
        Ok(())
    }
}

impl State {
    /// Applies changes of the list of peers.
    fn reconcile(&mut self) {
        let wanted = self.shared.membership.lock().peers.clone();
        self.peers.retain(|node, entry| {
            let stays = wanted.get(node) == Some(&entry.address);
            if !stays && let Some(link) = self.shared.link(node) {
                self.shared.link_down(node, link.id);
            }
            stays
        });
        for (node, address) in wanted.into_iter().filter(|(node, _)| *node != self.shared.me.node) {
            let side = if self.shared.me.node > node {
                Side::Dials
            } else {
                Side::Accepts
            };
            self.peers.entry(node).or_insert_with(|| Entry {
                address,
                encrypt_from: None,
                machine: Machine::new(side, self.shared.options.clone(), self.shared.now()),
                since: Instant::now(),
                waiting: HashMap::new(),
                beside: None,
                log: LogGate::default(),
            });
        }
    }

    fn tick(&mut self, myself: &ActorRef<Message>) {
        self.reconcile();
        let nodes: Vec<NodeName> = self.peers.keys().cloned().collect();
        for node in nodes {
            self.hear(myself, &node);
            self.step(myself, &node, Event::Tick);
            self.encrypt(myself, &node);
        }
        let now = self.shared.now();
        let pause = |entry: &Entry| {
            entry
                .machine
                .calm_until()
                .map_or(TICK, |until| until.saturating_sub(now))
        };
        self.tick_after(myself, self.peers.values().map(pause).min().unwrap_or(TICK));
    }

    /// Dials a link with TLS in place of a plain one. The plain link lasts until then, so the peer stays up.
    fn encrypt(&mut self, myself: &ActorRef<Message>, node: &NodeName) {
        let (shared, now) = (&self.shared, self.shared.now());
        let Some(entry) = self.peers.get_mut(node) else { return };
        let is_due = shared.encrypts() && entry.encrypt_from.is_some_and(|from| from <= now);
        if is_due && shared.me.node > *node && shared.link(node).is_some() {
            entry.encrypt_from = Some(now + shared.options.handshake());
            self.perform(myself, node, Action::Dial);
        }
    }

    fn tick_after(&mut self, myself: &ActorRef<Message>, pause: Duration) {
        self.timer.abort();
        self.timer = myself.send_after(pause, || Message::Tick).abort_handle();
    }

    /// Tells a peer's machine of the last sign of life on its link.
    fn hear(&mut self, myself: &ActorRef<Message>, node: &NodeName) {
        if let Some(link) = self.shared.link(node) {
            let at = Duration::from_micros(link.last_heard());
            self.step(myself, node, Event::Heard { at });
        }
    }

    fn authenticated(&mut self, myself: &ActorRef<Message>, proved: Proved) {
        let node = proved.peer.node.clone();
        let Some(entry) = self.peers.get_mut(&node) else { return };
        let (link, incarnation) = (self.shared.number(), proved.peer.incarnation);
        let own = &self.shared.options;
        entry
            .machine
            .set_options(Timing::of(own).towards(proved.timing).applied_to(own));
        entry.encrypt_from = matches!(proved.socket, Socket::Plain(_)).then_some(Duration::ZERO);
        entry.waiting.insert(link, proved);
        self.owners.insert(link, node.clone());
        self.step(myself, &node, Event::Authenticated { link, incarnation });
    }

    fn ready(&mut self, myself: &ActorRef<Message>, id: LinkId) {
        let Some(node) = self.owners.get(&id).cloned() else {
            return;
        };
        if let Some(link) = self.shared.link(&node).filter(|link| link.id == id) {
            if link.router().is_none() {
                tracing::warn!(peer = %link.peer, "session is ready but shows no router");
                link.close();
                return;
            }
            link.hear(self.shared.micros());
            if let Some(entry) = self.peers.get_mut(&node) {
                entry.beside = Some(link.peer.incarnation).filter(|peer| presence::is_beside(*peer));
            }
            tracing::info!(peer = %link.peer, "link up");
        }
        self.step(myself, &node, Event::Ready { link: id });
    }

    fn gone(&mut self, myself: &ActorRef<Message>, id: LinkId) {
        let Some(node) = self.owners.remove(&id) else { return };
        self.hear(myself, &node);
        self.tick_after(myself, Duration::ZERO);
        self.shared.link_down(&node, id);
        tracing::info!(%node, "link down");
        self.step(
            myself,
            &node,
            Event::Gone {
                link: id,
                jitter: jitter(),
            },
        );
    }

    fn step(&mut self, myself: &ActorRef<Message>, node: &NodeName, event: Event) {
        let now = self.shared.now();
        let Some(entry) = self.peers.get_mut(node) else { return };
        let before = entry.machine.state();
        let actions = entry.machine.step(now, event);
        let after = entry.machine.state();
        if before != after {
            entry.since = Instant::now();
            tracing::info!(%node, from = ?before, to = ?after, "peer state");
        }
        for action in actions {
            self.perform(myself, node, action);
        }
    }

    fn perform(&mut self, myself: &ActorRef<Message>, node: &NodeName, action: Action) {
        let Some(entry) = self.peers.get_mut(node) else { return };
        match action {
            Action::Dial => {
                let log = entry.log.pass(self.shared.now()).is_some();
                myself.spawn_task(dial(
                    self.shared.clone(),
                    myself.clone(),
                    node.clone(),
                    entry.address.clone(),
                    entry.beside,
                    log,
                ));
            }
            Action::Probe => {
                myself.spawn_task(probe(myself.clone(), node.clone(), entry.beside));
            }
            Action::Admit { link } => {
                if let Some(proved) = entry.waiting.remove(&link) {
                    self.admit(link, proved);
                }
            }
            Action::Discard { link } => {
                entry.waiting.remove(&link);
                self.owners.remove(&link);
            }
            // `ractor_cluster` reports `SessionGone` when the connection is cut.
            Action::Close { link } => self.shared.link_down(node, link),
            Action::Ping { link } => {
                if let Some(link) = self.shared.link(node).filter(|current| current.id == link) {
                    // If the link has just ended, its end is reported too.
                    let _ = self.shared.post(&link, Kind::Ping, &[]);
                }
            }
        }
    }

    /// Hands a connection to `ractor_cluster`. This node is ready to receive before the session can begin.
    fn admit(&mut self, id: LinkId, proved: Proved) {
        let is_server = self.shared.me.node < proved.peer.node;
        let gate = Arc::new(Gate::default());
        let Proved {
            peer,
            epoch,
            clock,
            socket,
            ..
        } = proved;
        let heard = self.shared.heard(&peer.node);
        let budget = self.shared.options.budget_bytes;
        let link = Link::new(id, peer, (epoch, clock), gate.clone(), budget, heard);
        self.shared.link_up(Arc::new(link));
        let (reader, writer) = socket.split();
        let stream = Box::new(GatedStream {
            reader,
            writer,
            gate,
            label: format!("{LABEL}{id}"),
        });
        let node_server = self.shared.node_server.lock().clone();
        if let Some(node_server) = node_server {
            // The send fails when the node server has ended. Then the supervisor restarts this actor too.
            let _ = node_server.send_message(NodeServerMessage::ConnectionOpenedExternal { stream, is_server });
        }
    }

    fn publish(&self) {
        self.shared.status.send_if_modified(|published| {
            let status = |entry: &Entry| PeerStatus {
                state: entry.machine.state(),
                incarnation: entry.machine.incarnation(),
                ended: entry.machine.has_ended(),
                since: entry.since,
            };
            let same = published.len() == self.peers.len()
                && self
                    .peers
                    .iter()
                    .all(|(node, entry)| published.get(node) == Some(&status(entry)));
            if !same {
                *published = Arc::new(
                    self.peers
                        .iter()
                        .map(|(node, entry)| (node.clone(), status(entry)))
                        .collect(),
                );
            }
            !same
        });
    }
}

async fn dial(
    shared: Arc<Shared>,
    manager: ActorRef<Message>,
    node: NodeName,
    address: Address,
    beside: Option<Incarnation>,
    log: bool,
) {
    let result = match socket::connect(&address).await {
        Ok(stream) => handshake::dial(&shared, stream, &node, handshake::LINK).await,
        Err(error) => Err(handshake::Error::Io(error)),
    };
    let error = match result {
        Ok(proved) => return drop(manager.send_message(Message::Authenticated(Box::new(proved)))),
        Err(error) => error,
    };
    let refused = matches!(&error, handshake::Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused);
    match (log, refused) {
        // While a cluster starts, its nodes are not all there yet, so this is no warning.
        (true, true) => tracing::debug!(%node, %address, "peer is not there"),
        (true, false) => tracing::warn!(%node, %address, code = %error.error_code(), %error, "peer cannot be linked"),
        (false, _) => {}
    }
    let failure = look(beside).await;
    let _ = manager.send_message(Message::DialFailed { node, failure });
}

/// Checks whether the peer's process has ended.
async fn probe(manager: ActorRef<Message>, node: NodeName, beside: Option<Incarnation>) {
    let failure = look(beside).await;
    let _ = manager.send_message(Message::Probed { node, failure });
}

async fn look(beside: Option<Incarnation>) -> Failure {
    match beside {
        Some(incarnation) if presence::has_ended(incarnation).await => Failure::Ended,
        Some(_) | None => Failure::Other,
    }
}

fn jitter() -> u32 {
    u32::try_from(Uuid::new_v4().as_u128() % 1001).unwrap_or(0)
}

/// Turns the session events of `ractor_cluster` into messages.
struct Sessions(ActorRef<Message>);

impl Sessions {
    fn tell(&self, session: &NodeServerSessionInformation, message: fn(LinkId) -> Message) {
        let link = session.peer_addr.strip_prefix(LABEL).and_then(|id| id.parse().ok());
        if let Some(link) = link {
            // The send fails when the manager is stopping.
            let _ = self.0.send_message(message(link));
        }
    }
}

impl NodeEventSubscription for Sessions {
    fn node_session_opened(&self, _: NodeServerSessionInformation) {}

    fn node_session_authenticated(&self, _: NodeServerSessionInformation) {}

    fn node_session_ready(&self, session: NodeServerSessionInformation) {
        self.tell(&session, Message::SessionReady);
    }

    fn node_session_disconnected(&self, session: NodeServerSessionInformation) {
        self.tell(&session, Message::SessionGone);
    }
}
