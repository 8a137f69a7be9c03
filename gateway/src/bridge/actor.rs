//! The bridge's actor: performs what the core decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_control::ControlHandle;
use nbos_mesh::{Mesh, NodeName, PeerState};
use nbos_protocol::internal::{Coded, KernelReply, KernelRequest};
use nbos_protocol::{Channel, HeaderFields, JupyterMessage, KernelEvent, KernelId};
use nbos_supervision::SpawnTask;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::JoinHandle;
use tracing::Span;

use super::bridges::{Attached, Registry};
use super::core::{Core, Limits};
use super::event::{Action, Answer, ClientId, Event, Health, Millis, SocketId};
use super::outbox::{Importance, Pushed};
use super::own;
use super::queue::{ClientQueue, End};
use crate::framing::Inbound;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::output_saver::{OutputSaver, SaveTurns};

/// A replica answers `Submit` from memory; a host that does not in this time is tried elsewhere.
const SUBMIT_WITHIN: Duration = Duration::from_secs(2);

/// The same for `Subscribe`, which waits for nothing.
const SUBSCRIBE_WITHIN: Duration = Duration::from_secs(1);

/// How the rest of the gateway talks to a bridge.
#[derive(Clone)]
pub(crate) struct BridgeRef(pub(super) ActorRef<Message>);

/// What a bridge is started with.
#[derive(Clone)]
pub(crate) struct BridgeContext {
    pub(crate) mesh: Mesh,
    pub(crate) control: ControlHandle,
    pub(crate) options: Arc<Options>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) output_saver: Arc<OutputSaver>,
}

pub(crate) struct Bridge;

pub(crate) enum Message {
    Attach {
        session: String,
        fresh: ClientId,
        socket: SocketId,
        reply: oneshot::Sender<Attached>,
    },
    /// The permit is given back when the core has taken the message.
    FromClient {
        client: ClientId,
        inbound: Inbound,
        permit: OwnedSemaphorePermit,
    },
    Tell(Event),
    Shutdown,
}

impl ractor::Message for Message {}

pub(crate) struct State {
    kernel: KernelId,
    span: Span,
    context: BridgeContext,
    core: Core,
    /// Session id in the kernel's last message; its own id until there is one.
    session: String,
    started: Instant,
    queues: BTreeMap<ClientId, Arc<ClientQueue>>,
    alarm: Option<(Millis, JoinHandle<()>)>,
    saves: Arc<SaveTurns>,
}

impl BridgeRef {
    pub(crate) fn client_sent(&self, client: ClientId, inbound: Inbound, permit: OwnedSemaphorePermit) {
        // A bridge that is gone has ended its clients' queues; their sockets close.
        let _ = self.0.cast(Message::FromClient {
            client,
            inbound,
            permit,
        });
    }

    pub(crate) fn farewell(&self, client: ClientId, socket: SocketId) {
        let _ = self.0.cast(Message::Tell(Event::Farewell { client, socket }));
    }

    pub(crate) fn detach(&self, client: ClientId, socket: SocketId) {
        let _ = self.0.cast(Message::Tell(Event::Detach { client, socket }));
    }

    pub(crate) fn kernel_sent(&self, event: KernelEvent) {
        let _ = self.0.cast(Message::Tell(Event::FromKernel(event)));
    }

    pub(crate) fn restarted(&self) {
        let _ = self.0.cast(Message::Tell(Event::Restarted));
    }

    /// The gateway stops: clients are asked to connect again.
    pub(crate) fn shut_down(&self) {
        let _ = self.0.cast(Message::Shutdown);
    }
}

impl Actor for Bridge {
    type Msg = Message;
    type State = State;
    type Arguments = (KernelId, BridgeContext);

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        (kernel, context): (KernelId, BridgeContext),
    ) -> Result<State, ActorProcessingErr> {
        let options = &context.options;
        let limits = Limits {
            max_pending: options.max_pending,
            max_pending_bytes: options.max_pending_bytes,
            patience: millis(options.execute_patience()),
            kept: millis(options.kept_for()),
            silence: millis(context.mesh.timing().patience()),
        };
        let (seed, _) = uuid::Uuid::new_v4().as_u64_pair();
        let (mesh, control) = (context.mesh.clone(), context.control.clone());
        myself.spawn_task(watch_world(kernel, mesh, control, myself.clone()));
        context.registry.started(kernel, BridgeRef(myself));
        Ok(State {
            kernel,
            span: tracing::info_span!("kernel", %kernel),
            session: kernel.to_string(),
            core: Core::new(context.mesh.local().clone(), limits, seed),
            context,
            started: Instant::now(),
            queues: BTreeMap::new(),
            alarm: None,
            saves: Arc::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let _entered = state.span.clone().entered();
        let now = state.now();
        let actions = match message {
            Message::Attach {
                session,
                fresh,
                socket,
                reply,
            } => {
                let (client, actions) = state.core.attach(now, &session, fresh, socket);
                state.open(&myself, client, socket, reply);
                actions
            }
            Message::FromClient {
                client,
                inbound,
                permit,
            } => {
                let actions = state.core.step(now, Event::FromClient { client, inbound });
                drop(permit);
                actions
            }
            Message::Tell(event) => state.core.step(now, event),
            Message::Shutdown => {
                myself.stop(None);
                Vec::new()
            }
        };
        for action in actions {
            state.perform(&myself, action);
        }
        state.set_alarm(&myself, now);
        Ok(())
    }
}

impl State {
    fn now(&self) -> Millis {
        millis(self.started.elapsed())
    }

    /// The events of one cell here have the same names as at its replica.
    fn cell_span(&self, msg_id: &str) -> Span {
        tracing::info_span!(parent: None, "cell", kernel = %self.kernel, cell = msg_id)
    }

    fn open(
        &mut self,
        myself: &ActorRef<Message>,
        client: ClientId,
        socket: SocketId,
        reply: oneshot::Sender<Attached>,
    ) {
        let options = &self.context.options;
        let fresh = || Arc::new(ClientQueue::new(options.client_queue_bytes, options.kept_bytes));
        let queue = Arc::clone(self.queues.entry(client).or_insert_with(fresh));
        queue.attach(socket);
        let attached = Attached {
            client,
            socket,
            bridge: BridgeRef(myself.clone()),
            queue,
        };
        if reply.send(attached).is_err() {
            // The client left before its socket was open.
            BridgeRef(myself.clone()).detach(client, socket);
        }
    }

    fn perform(&mut self, myself: &ActorRef<Message>, action: Action) {
        match action {
            Action::Submit {
                ticket,
                host,
                origin,
                channel,
                fields,
                message,
            } => {
                self.context.metrics.submits.count();
                let _entered = self.cell_span(&fields.msg_id).entered();
                let request = KernelRequest::Submit {
                    origin,
                    channel,
                    fields,
                    message,
                };
                self.call(myself, host, request, SUBMIT_WITHIN, move |answer| Event::Submitted {
                    ticket,
                    answer,
                });
            }
            Action::Subscribe {
                ticket,
                host,
                listeners,
                seen,
            } => {
                let gateway = self.context.mesh.local().clone();
                let request = KernelRequest::Subscribe {
                    gateway,
                    listeners,
                    seen,
                };
                self.call(myself, host, request, SUBSCRIBE_WITHIN, move |answer| {
                    Event::Subscribed { ticket, answer }
                });
            }
            Action::Unsubscribe { host } => {
                let gateway = self.context.mesh.local().clone();
                let mesh = self.context.mesh.clone();
                let kernel = self.kernel;
                // The bridge stops meanwhile. The subscription's lease ends it if this does not arrive.
                nbos_supervision::spawn(async move {
                    let request = KernelRequest::Unsubscribe { gateway };
                    let _ = mesh.ask_replica(&host, kernel, &request, SUBSCRIBE_WITHIN).await;
                });
            }
            Action::Deliver {
                client,
                channel,
                message,
            } => self.deliver(client, channel, message),
            Action::Notice { client, parent, notice } => {
                self.tell(client, own::notice(&self.session, &parent, &notice));
            }
            Action::Fail {
                client,
                request,
                failure,
            } => {
                let _entered = self
                    .cell_span(&request.header_fields().unwrap_or_default().msg_id)
                    .entered();
                tracing::warn!(?failure, "execute request failed");
                self.context.metrics.failed_executes.count();
                for (channel, message) in own::failed_execute(&self.session, &request, &failure) {
                    self.push(client, channel, message, Importance::Needed);
                }
            }
            Action::Save => self.context.output_saver.save_soon(self.kernel, &self.saves),
            Action::Forget { client } => drop(self.queues.remove(&client)),
            Action::CloseAll => self.queues.values().for_each(|queue| queue.end(End::Deleted)),
            Action::Stop => myself.stop(None),
        }
    }

    /// One call to the kernel's replica on `host`, beside the actor.
    fn call(
        &self,
        myself: &ActorRef<Message>,
        host: NodeName,
        request: KernelRequest,
        within: Duration,
        event: impl FnOnce(Answer) -> Event + Send + 'static,
    ) {
        let (mesh, kernel, bridge) = (self.context.mesh.clone(), self.kernel, myself.clone());
        myself.spawn_task(async move {
            let result = mesh.ask_replica(&host, kernel, &request, within).await;
            let answer = answer(&host, result);
            let _ = bridge.cast(Message::Tell(event(answer)));
        });
    }

    fn deliver(&mut self, client: ClientId, channel: Channel, message: JupyterMessage) {
        let HeaderFields { msg_type, session, .. } = message.header_fields().unwrap_or_default();
        if !session.is_empty() && session != self.session {
            self.session = session;
        }
        self.push(client, channel, message, Importance::of(channel, &msg_type));
    }

    fn tell(&mut self, client: ClientId, notice: JupyterMessage) {
        self.push(client, Channel::Iopub, notice, Importance::Needed);
    }

    fn push(&mut self, client: ClientId, channel: Channel, message: JupyterMessage, importance: Importance) {
        let Some(queue) = self.queues.get(&client) else { return };
        self.context.metrics.messages_out.count();
        let parent = message.parent_header.clone();
        match queue.push(channel, message, importance) {
            Pushed::Queued => {}
            Pushed::DroppedFirst => {
                self.context.metrics.dropped.count();
                tracing::warn!(client = client.0, "client reads too slowly, output dropped");
                self.tell(client, own::dropped(&self.session, &parent));
            }
            Pushed::Dropped => self.context.metrics.dropped.count(),
            Pushed::Overflow => {
                tracing::warn!(client = client.0, "client does not read, closing");
            }
        }
    }

    /// Keeps one timer for the next thing that time brings. One that rings early does no harm and is set anew.
    fn set_alarm(&mut self, myself: &ActorRef<Message>, now: Millis) {
        let next = self.core.next_wake(now);
        if let (Some((at, task)), Some(next)) = (&self.alarm, next)
            && *at <= next
            && !task.is_finished()
        {
            return;
        }
        if let Some((_, task)) = self.alarm.take() {
            task.abort();
        }
        let Some(at) = next else { return };
        let (pause, bridge) = (Duration::from_millis(at - now), myself.clone());
        // The renewals of all open pages wake the node together.
        let pause = if pause == nbos_protocol::SUBSCRIPTION_RENEWAL {
            nbos_supervision::on_the_beat(pause)
        } else {
            pause
        };
        let at = now + millis(pause);
        let task = myself.spawn_task(async move {
            tokio::time::sleep(pause).await;
            let _ = bridge.cast(Message::Tell(Event::Wake));
        });
        self.alarm = Some((at, task));
    }
}

impl Drop for State {
    /// However the bridge ends, no socket is left waiting for it.
    fn drop(&mut self) {
        self.queues.values().for_each(|queue| queue.end(End::Restarting));
    }
}

fn answer(host: &NodeName, result: Result<KernelReply, nbos_mesh::Error>) -> Answer {
    match result {
        Ok(reply) => Answer::Reply(reply),
        Err(nbos_mesh::Error::NoSuchPath { .. }) => Answer::Absent,
        Err(nbos_mesh::Error::Busy(_)) => Answer::Busy,
        Err(error @ nbos_mesh::Error::TooLarge { .. }) => Answer::Reply(KernelReply::Refused(error.coded())),
        Err(error) => {
            tracing::debug!(%host, %error, "call to a replica failed");
            Answer::Lost
        }
    }
}

/// Tells the bridge of every change of its kernel's placement and of the mesh's peers.
async fn watch_world(kernel: KernelId, mesh: Mesh, control: ControlHandle, bridge: ActorRef<Message>) {
    let (mut placements, mut peers) = (control.watch(), mesh.subscribe());
    let mut known = false;
    loop {
        let state = Arc::clone(&placements.borrow_and_update());
        let placement = state
            .kernels
            .get(&kernel)
            .map(|record| record.placements().map(|placement| placement.host.clone()).collect());
        let foreign = state.foreign.contains(&kernel).then_some(Event::Foreign);
        let health = peers
            .borrow_and_update()
            .iter()
            .map(|(node, status)| (node.clone(), health(status.state)))
            .collect();
        let placed = match placement {
            Some(hosts) => {
                known = true;
                Some(Event::Placed(hosts))
            }
            // This node's view may be behind the one that created the kernel.
            None => known.then_some(Event::Deleted),
        };
        // Health first: the placement makes the bridge choose a host.
        for event in [foreign, Some(Event::Peers(health)), placed].into_iter().flatten() {
            if bridge.cast(Message::Tell(event)).is_err() {
                return;
            }
        }
        let alive = tokio::select! {
            changed = placements.changed() => changed.is_ok(),
            changed = peers.changed() => changed.is_ok(),
        };
        if !alive {
            return;
        }
    }
}

fn health(state: PeerState) -> Health {
    match state {
        PeerState::Up { incarnation } => Health::Up {
            incarnation: incarnation.0,
        },
        PeerState::Suspected => Health::Suspected,
        PeerState::Down => Health::Down,
    }
}

fn millis(duration: Duration) -> Millis {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
