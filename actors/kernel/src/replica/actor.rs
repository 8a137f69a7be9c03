//! The actor itself: its state, and how events reach the core.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use nbos_consensus::{Group, GroupId, GroupOptions, ReplicaId};
use nbos_gpu::Release;
use nbos_mesh::{Delivery, NodeName, PeerState, Responder, codec};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::{Channel, GpuKind, Member, ReplicaReply, ReplicaRequest, Role, replica_path};
use nbos_python::{ChildEvent, ChildHandle, ChildId, Chunks, FetchPriority, Peers};
use nbos_supervision::{ScopedTask, SpawnTask, StartFuture, Status, Tree};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::task::JoinHandle;

use super::cuda::{ChildProcessGpus, Cuda};
use super::files::WorkingDirectory;
use super::gpus::Leases;
use super::log::{LogMachine, attend, by_replica};
use super::message::Message;
use super::priority::Lowered;
use super::progress::Progress;
use super::span::CellSpan;
use super::spill::Spill;
use super::storage::{Storage, watch_room};
use super::usage::GpuUsage;
use super::{HostServices, Identity};
use crate::core::{Core, Event, GpuResiduePolicy, Liveness, Micros, Settings, Ticket};
use crate::outbox::Outbox;
use crate::state::Executor;

/// While something waits for time to pass. Short enough not to be felt in a fail-over.
const BUSY_TICK: Duration = Duration::from_millis(20);

/// While nothing does: subscriptions expire.
const IDLE_TICK: Duration = Duration::from_millis(1_000);

/// The replica actor. Its path in the tree and on the mesh is that of its kernel.
pub(super) struct Replica;

pub(super) struct State {
    pub(super) core: Core,
    pub(super) identity: Identity,
    pub(super) services: HostServices,
    pub(super) group: Group,
    pub(super) myself: ActorRef<Message>,
    pub(super) chunks: Chunks,
    /// Waits for a quorum to have a change's chunks.
    pub(super) storing: Option<JoinHandle<()>>,
    /// Keeps and brings the chunks that the kernel is to begin with.
    pub(super) gathering: Option<(nbos_objects::Hold, ScopedTask)>,
    pub(super) child: Option<ChildHandle>,
    pub(super) next_child: u64,
    /// The process that the guard was last told to stop, and the time for that.
    pub(super) guarded: Option<(u32, Micros)>,
    pub(super) outbox: Outbox,
    pub(super) spill: Spill,
    pub(super) tickets: BTreeMap<u64, Responder>,
    next_ticket: u64,
    pub(super) leases: Leases,
    pub(super) cuda: Option<Cuda>,
    pub(super) child_gpus: Option<ChildProcessGpus>,
    pub(super) usage: GpuUsage,
    /// The time of the core's alarm, and its timer.
    pub(super) alarm: Option<(Micros, ScopedTask)>,
    pub(super) progress: Progress,
    pub(super) lowered: Option<Lowered>,
    pub(super) storage: Storage,
    /// The owner's limit on memory was near before the last cell.
    pub(super) is_short_of_memory: bool,
    pub(super) directory: WorkingDirectory,
    pub(super) renamed: Option<super::renamed::Renamed>,
    pub(super) tree: Tree,
    pub(super) path: String,
    span: CellSpan,
    /// The mesh did not take an event.
    pub(super) outbox_stalled: bool,
    /// Gateways that a large event is on its way to.
    pub(super) outbox_large: BTreeSet<NodeName>,
    /// When the next tick is due, if one is.
    next_tick: Option<Instant>,
}

/// Starts a replica under a supervisor. `path` is its place in the tree.
pub fn spawn(
    identity: Identity,
    services: HostServices,
    tree: Tree,
    path: String,
    supervisor: ActorCell,
) -> StartFuture {
    let arguments = (identity, services, tree, path);
    Box::pin(async move {
        let (replica, _) = Actor::spawn_linked(None, Replica, arguments, supervisor).await?;
        Ok(replica.get_cell())
    })
}

impl Actor for Replica {
    type Msg = Message;
    type State = State;
    type Arguments = (Identity, HostServices, Tree, String);

    async fn pre_start(&self, myself: ActorRef<Message>, start: Self::Arguments) -> Result<State, ActorProcessingErr> {
        let (identity, services, tree, path) = start;
        let limit = services.meter.storage_limit(&identity.spec.person());
        let core = Core::new(
            identity.kernel,
            Executor {
                replica: identity.replica,
                incarnation: services.mesh.incarnation().0,
                life: uuid::Uuid::new_v4().as_u64_pair().0,
            },
            services.mesh.local().clone(),
            identity.spec.clone(),
            identity.membership.clone(),
            Settings {
                defer_above: services.options.defer_above,
                timing: services.mesh.timing(),
                sleep_after: services.sleepers.after,
                history: services.sleepers.history,
                quota: limit.as_ref().map(|limit| limit.most),
                gpu_wait: services.options.gpu_wait.saturating_mul(1_000_000),
                residue: match services.gpus.release_by() {
                    Release::Offload => GpuResiduePolicy::OnDemand,
                    Release::Checkpoint(_) => GpuResiduePolicy::Suspends,
                    Release::Respawn => GpuResiduePolicy::Ends,
                },
            },
        );
        let chunks = Chunks::new(
            services.objects.clone(),
            peers_of(&identity, services.mesh.local()),
            Duration::from_secs(services.options.store_within),
        )
        .of_session(identity.kernel)
        .of_user(identity.spec.owner());
        let machine = LogMachine::new(myself.clone());
        let id = group_id(&identity)?;
        let replica = ReplicaId(identity.replica);
        if services.groups.get(&id).is_some() {
            // An earlier life of this actor has left it, because a panic or a kill skips `post_stop`.
            services.groups.stop(&id).await?;
        }
        let founders: BTreeMap<_, _> = by_replica(&identity.founders);
        let (groups, machine) = (&services.groups, Box::new(machine));
        let group = if founders.contains_key(&replica) {
            // Users begin with the first of them.
            groups
                .found(id, replica, &founders, machine, GroupOptions::kernel())
                .await
        } else {
            groups.start(id, replica, machine, GroupOptions::kernel()).await
        };
        let group = group.map_err(|error| format!("{}: {error}", error.error_code()))?;
        services
            .mesh
            .register(&replica_path(identity.kernel), myself.get_derived());
        let span = CellSpan::new(identity.kernel);
        watch_peers(&services, myself.clone());
        watch_room(&services.objects, myself.clone());
        attend(&group, &tree, &path, myself.clone());
        if identity.membership.has(identity.replica) && services.groups.last_log(group.id(), replica).is_none() {
            myself.spawn_task(group.clone().call_for_leader(by_replica(&identity.membership.members)));
        }
        let mut state = State {
            storage: Storage::new(limit),
            outbox: Outbox::with_patience(services.mesh.timing().patience()),
            alarm: None,
            progress: Progress::default(),
            lowered: None,
            core,
            identity,
            services,
            group,
            myself,
            chunks,
            storing: None,
            gathering: None,
            child: None,
            next_child: 0,
            guarded: None,
            is_short_of_memory: false,
            spill: Spill::default(),
            tickets: BTreeMap::new(),
            next_ticket: 0,
            leases: Leases::default(),
            cuda: None,
            child_gpus: None,
            usage: GpuUsage::default(),
            directory: WorkingDirectory::default(),
            renamed: None,
            tree,
            path,
            span,
            outbox_stalled: false,
            outbox_large: BTreeSet::new(),
            next_tick: None,
        };
        let entered = state.span.current(&state.core).entered();
        // An earlier life may have ended without `post_stop`.
        state.leave();
        state.go_on_sleeping();
        state.step(Event::Peers(state.liveness()));
        drop(entered);
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let _entered = state.span.current(&state.core).entered();
        match message {
            Message::Event(event) => state.step(event),
            Message::Delivery(delivery) => state.deliver(delivery),
            Message::Question(request, responder) => state.answer_session(request, responder),
            Message::Child(flow) => {
                if state.is_process(flow.id) {
                    state.child_event(flow.event);
                }
                drop(flow.permit);
            }
            Message::Members(membership) => {
                state.identity.membership.clone_from(&membership);
                state
                    .chunks
                    .set_peers(peers_of(&state.identity, state.services.mesh.local()));
                state.step(Event::Members(membership));
                state.step(Event::Peers(state.liveness()));
            }
            Message::Relocated(spec) => state.take_paths(*spec),
            Message::LargeSent { gateway, cursor, sent } => state.large_sent(&gateway, cursor, sent),
            Message::PeersChanged => {
                state.outbox_retry();
                state.step(Event::Peers(state.liveness()));
            }
            Message::Tick => state.tick(),
            Message::Alarm => state.ring(),
            Message::Summary(port) => {
                let _ = port.send(state.summary());
            }
            Message::Leased { asked, msg_id, lease } => state.leased(asked, msg_id, lease),
            Message::FilesHere(of, _) | Message::GpusWanted(of) | Message::Suspension(of, _) | Message::Back(of, _)
                if !state.is_process(of) => {}
            Message::FilesHere(_, leftovers) => state.files_are_here(leftovers),
            Message::GpusWanted(_) => state.step(Event::GpusWanted),
            Message::Suspension(_, result) => state.suspended(result),
            Message::Back(_, back) => state.resumed(back),
            Message::LeaseLost(lease, error) => state.lease_lost(lease, &error),
            Message::MayStop(plan, port) => {
                state.step(Event::Stop(Some(plan)));
                let _ = port.send(state.core.may_stop());
            }
            Message::Info(port) => {
                let _ = port.send(state.info());
            }
            // A replica that has lost its state may need any chunk. Without an answer none is dropped.
            Message::Blobs(_) if state.group.trouble().is_some() => {}
            Message::Blobs(port) => {
                let mut blobs = state.core.state().manifest().blobs();
                blobs.extend(state.core.arriving());
                let _ = port.send((state.core.state().version(), blobs));
            }
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Message>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.services.mesh.unregister(&replica_path(state.identity.kernel));
        // A state that is dropped does the same, but ractor may keep it until the next life has begun.
        state.leases = Leases::default();
        state.leave();
        state.child = None;
        state.services.groups.stop(state.group.id()).await?;
        Ok(())
    }
}

impl State {
    /// Lets the core decide and performs what it decided.
    pub(super) fn step(&mut self, event: Event) {
        self.core.set_level(self.services.mesh.levels().oldest);
        let actions = self.core.step(now(), event);
        // The guard knows of a cell before its process does.
        self.update_guard(&actions);
        self.note_chunks();
        self.restore_priority();
        self.chunks.hold_back(self.core.holds_chunks_back());
        for action in actions {
            self.perform(action);
        }
        self.outbox.note_cell(now(), self.core.cell().is_some());
        self.flush_outbox();
        self.schedule_tick();
        self.set_alarm();
        self.count_stored();
    }

    pub(super) fn info(&self) -> nbos_protocol::ReplicaInfo {
        let mut info = self.core.info();
        if info.role == Role::Standby && self.group.trouble().is_some() {
            info.role = Role::Joining;
        }
        info.connections = self.outbox.connections();
        info.replicating = self.chunks.progress();
        info.log = self.group.status().applied.map_or(0, |applied| applied.0);
        info.lacks = self.chunks.count_missing(&self.core.awaited_chunks()) as u64;
        info
    }

    fn deliver(&mut self, delivery: Delivery) {
        let Some(responder) = delivery.reply else {
            return;
        };
        // Only `ReserveGpus` has more in its message.
        let decoded = codec::decode(&delivery.body).map(|request| (request, GpuKind::default()));
        let (request, kind) = match decoded.or_else(|error| codec::decode(&delivery.body).map_err(|_| error)) {
            Ok(decoded) => decoded,
            Err(error) => {
                if let Some(question) = super::questions::question_in(&delivery.body) {
                    return self.take_question(question, responder);
                }
                let why = format!("the request is not readable: {error}");
                return responder.send(Err(ErrorCode::RequestUnreadable.refusal(why)));
            }
        };
        match request {
            ReplicaRequest::Info => responder.answer(&ReplicaReply::Info(Box::new(self.info()))),
            ReplicaRequest::Reshape {
                voters,
                learners,
                known,
                within_us,
            } => {
                self.reshape(voters, learners, known, Duration::from_micros(within_us), responder);
            }
            ReplicaRequest::Place => {
                let place = self.place();
                self.myself
                    .spawn_task(async move { responder.answer(&ReplicaReply::Place(place.await)) });
            }
            request => {
                let ticket = self.ticket(responder);
                // A gateway that submits a cell wants its outputs, from the first one on, wherever the cell runs.
                let origins = match &request {
                    ReplicaRequest::Submit { origin, .. } => std::slice::from_ref(origin),
                    ReplicaRequest::BecomeExecutorFor { lent: Some(cell), .. } => cell.origins.as_slice(),
                    _ => &[],
                };
                for origin in origins {
                    self.outbox.subscribe(now(), &origin.gateway, None, None);
                }
                self.step(match request {
                    ReplicaRequest::ReserveGpus(room) => Event::Reserve { ticket, room, kind },
                    request => Event::Request { ticket, request },
                });
            }
        }
    }

    /// The caller waits until the core answers this ticket.
    pub(super) fn ticket(&mut self, caller: Responder) -> Ticket {
        self.next_ticket += 1;
        self.tickets.insert(self.next_ticket, caller);
        Ticket(self.next_ticket)
    }

    /// Runs a task that ends with the actor, and gives the actor its result.
    pub(super) fn pipe<M: Into<Message>>(&self, task: impl Future<Output = M> + Send + 'static) -> JoinHandle<()> {
        let myself = self.myself.clone();
        self.myself.spawn_task(async move {
            let _ = myself.cast(task.await.into());
        })
    }

    /// News of an earlier process are void.
    fn is_process(&self, id: ChildId) -> bool {
        self.child.as_ref().is_some_and(|child| child.id == id)
    }

    fn child_event(&mut self, mut event: ChildEvent) {
        match &mut event {
            ChildEvent::Message {
                channel: Channel::Shell,
                message,
            } => {
                if let Some(meta) = self.usage.meta(message, self.services.mesh.local().as_str()) {
                    return self.step(Event::Reply(std::mem::take(message), Box::new(meta)));
                }
            }
            ChildEvent::Exited { why } => {
                tracing::info!(why, "python process ended");
                self.child = None;
                self.lose_process();
                self.chunks.forget_progress();
                self.note_python(Status::Restarting, Some(why));
            }
            ChildEvent::Cuda { shown } => self.cuda_started(shown.clone()),
            ChildEvent::Aside { against } => self.suspend(against.clone()),
            ChildEvent::Vacated { indices } => self.services.gpus.vacated(indices.clone()),
            ChildEvent::Delta(delta) => {
                if delta.groups.iter().all(|group| group.chunks().next().is_none()) {
                    // Chunks that were sent for this change belong to a capture that an interrupt has cut, so none is replicated.
                    self.chunks.forget_progress();
                }
                self.name_files(delta);
            }
            ChildEvent::Ready { pid } => {
                self.has_entered(*pid);
                self.note_python(Status::Running, None);
            }
            ChildEvent::Ask { id, question } => self.answer_question(*id, question.clone()),
            ChildEvent::Files { id, paths } => self.publish(*id, paths),
            ChildEvent::Applied { failed, .. } if !failed.is_empty() => {
                // The child put placeholders in their place that say so.
                tracing::warn!(?failed, "a part of the session could not be rebuilt here");
            }
            _ => {}
        }
        self.step(Event::Child(event));
    }

    /// The Python process is not an actor, but people look for it in the tree.
    pub(super) fn note_python(&self, status: Status, error: Option<&str>) {
        self.tree
            .note(&format!("{}/python", self.path), "python", status, error);
    }

    fn tick(&mut self) {
        if self.next_tick.take_if(|due| *due <= Instant::now()).is_none() {
            // An earlier one was scheduled since.
            return;
        }
        self.outbox.expire(now());
        self.outbox_retry();
        self.renew_leases();
        self.watch_progress();
        self.lower_priority();
        if let Some(progress) = self.core.wants_progress().then(|| self.chunks.progress()).flatten() {
            self.step(Event::Copied(progress));
        }
        self.step(Event::Tick);
    }

    /// A replica that waits for nothing and serves no gateway does not tick at all.
    fn schedule_tick(&mut self) {
        let pause = if self.core.is_busy() || self.outbox_stalled {
            BUSY_TICK
        } else if self.outbox.has_subscribers() && self.next_tick.is_none() {
            nbos_supervision::on_the_beat(IDLE_TICK)
        } else {
            return;
        };
        let due = Instant::now() + pause;
        if self.next_tick.is_none_or(|next| due < next) {
            self.next_tick = Some(due);
            self.myself.send_after(pause, || Message::Tick);
        }
    }

    fn liveness(&self) -> BTreeMap<NodeName, Liveness> {
        let mesh = &self.services.mesh;
        let peers = mesh.subscribe().borrow().clone();
        self.identity
            .membership
            .members
            .iter()
            .filter(|member| member.host != *mesh.local())
            .map(|member| {
                let status = peers.get(&member.host);
                let ended = status.and_then(|status| status.incarnation.filter(|_| status.ended));
                let liveness = match status.map_or(PeerState::Down, |status| status.state) {
                    PeerState::Up { incarnation } => Liveness::Up {
                        incarnation: incarnation.0,
                    },
                    PeerState::Suspected => Liveness::Suspected,
                    PeerState::Down => ended.map_or(Liveness::Down, |it| Liveness::Ended { incarnation: it.0 }),
                };
                (member.host.clone(), liveness)
            })
            .collect()
    }
}

/// Unix time that never jumps: the wall clock at the first call, carried on by the monotonic clock.
pub(super) fn now() -> Micros {
    static START: OnceLock<(Instant, Micros)> = OnceLock::new();
    let (start, wall) = START.get_or_init(|| (Instant::now(), nbos_protocol::time::now_us()));
    wall + Micros::try_from(start.elapsed().as_micros()).unwrap_or(Micros::MAX)
}

/// The hosts of the other replicas, a majority of each set of which has to have a change.
fn peers_of(identity: &Identity, local: &NodeName) -> Peers {
    let others = |members: Vec<&Member>| {
        let hosts = members.into_iter().map(|member| member.host.clone());
        hosts.filter(|host| host != local).collect()
    };
    let is_new = identity
        .membership
        .change
        .is_some_and(|change| change.staying == identity.replica);
    Peers {
        quorums: identity.membership.quorums().into_iter().map(others).collect(),
        priority: if identity.membership.has(identity.replica) && !is_new {
            FetchPriority::Background
        } else {
            FetchPriority::Awaited
        },
    }
}

fn group_id(identity: &Identity) -> Result<GroupId, nbos_consensus::Error> {
    GroupId::new(identity.kernel.to_string())
}

fn watch_peers(services: &HostServices, replica: ActorRef<Message>) {
    let mut peers = services.mesh.subscribe();
    replica.get_cell().spawn_task(async move {
        while peers.changed().await.is_ok() {
            let _ = replica.cast(Message::PeersChanged);
        }
    });
}
