//! Connects the core with the parts of the shell. Each part owns its state, gives back events, and names its next deadline.

mod ending;
mod perform;
mod requests;

use nbos_gpu::Release;
use nbos_protocol::{Channel, ReplicaInfo, Role, replica_path};
use nbos_python::internal::{Envelope, ProcessEvent};
use nbos_supervision::Status;
use ractor::ActorProcessingErr;

use self::ending::Ending;
use super::clients::Clients;
use super::context::{Context, Timer, now};
use super::cuda::Cuda;
use super::files::WorkingDirectory;
use super::leases::Leases;
use super::limits::Limits;
use super::log::Log;
use super::message::Message;
use super::process::Process;
use super::span::CellSpan;
use super::spare::Spare;
use super::storage::{Storage, watch_room};
use super::{Summary, peers, sleep};
use crate::core::{Attendance, Core, Event, GpuResiduePolicy, Micros, Settings, Suspension};
use crate::state::Executor;

/// The shortest pause before a tick. It is not felt in a fail-over.
const LEAST_PAUSE: Micros = 20_000;

pub(super) struct State {
    cx: Context,
    core: Core,
    log: Log,
    clients: Clients,
    process: Process,
    ending: Option<Ending>,
    spare: Spare,
    directory: WorkingDirectory,
    leases: Leases,
    cuda: Cuda,
    storage: Storage,
    limits: Limits,
    span: CellSpan,
    tick: Timer,
    alarm: Timer,
}

impl State {
    pub(super) async fn start(cx: Context) -> Result<Self, ActorProcessingErr> {
        let (identity, services, storage) = (&cx.identity, &cx.services, Storage::new(&cx));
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
                quota: storage.limit.as_ref().map(|limit| limit.most),
                gpu_wait: services.options.gpu_wait.saturating_mul(1_000_000),
                residue: match services.gpus.release_by() {
                    Release::Offload => GpuResiduePolicy::OnDemand,
                    Release::Checkpoint(_) => GpuResiduePolicy::Suspends,
                    Release::Respawn => GpuResiduePolicy::Ends,
                },
            },
        );
        let log = Log::start(&cx).await?;
        services
            .mesh
            .register(&replica_path(identity.kernel), cx.myself.get_derived());
        peers::watch(&cx);
        watch_room(&cx);
        // An earlier life may have ended without `stop`.
        WorkingDirectory::leave(&cx);
        let mut state = Self {
            core,
            log,
            clients: Clients::new(&cx),
            process: Process::default(),
            ending: None,
            spare: Spare::default(),
            directory: WorkingDirectory::default(),
            leases: Leases::default(),
            cuda: Cuda::default(),
            storage,
            limits: Limits::default(),
            span: CellSpan::new(identity.kernel),
            tick: Timer::default(),
            alarm: Timer::default(),
            cx,
        };
        let _entered = state.span.current(&state.core).entered();
        state.steps(sleep::go_on_sleeping(&state.cx, &state.log.group));
        state.handle(Message::PeersChanged);
        Ok(state)
    }

    pub(super) async fn stop(&mut self) -> Result<(), ActorProcessingErr> {
        self.cx.services.mesh.unregister(&replica_path(self.cx.identity.kernel));
        // A state that is dropped does the same, but ractor may keep it until the next life has begun.
        self.leases = Leases::default();
        WorkingDirectory::leave(&self.cx);
        self.process.end();
        (self.ending, self.spare) = (None, Spare::default());
        self.cx.services.groups.stop(self.log.group.id()).await?;
        Ok(())
    }

    pub(super) fn handle(&mut self, message: Message) {
        let _entered = self.span.current(&self.core).entered();
        let (cx, process) = (&self.cx, &self.process);
        let has_rival = matches!(message, Message::GpusWanted(_) | Message::Leased { lease: Err(_), .. });
        let may_have_grown = matches!(message, Message::Event(Event::Applied(_)));
        match message {
            Message::Event(event) => self.step(event),
            Message::Delivery(delivery) => self.deliver(delivery),
            Message::CaughtUp(request, caller) => self.serve(request, caller),
            Message::Members(membership) => {
                self.cx.identity.membership.clone_from(&membership);
                self.storage.follow_members(&self.cx);
                self.steps([Event::Members(membership), Event::Peers(peers::liveness(&self.cx))]);
            }
            Message::Relocated(spec) => {
                self.cx.identity.spec = *spec;
                self.directory.take_paths(&self.cx, process);
                self.end_spare();
            }
            Message::EndSpare => self.end_spare(),
            Message::Child(Envelope { id, event, .. }) if self.spare.id() == Some(id) => {
                let event = self.spare.hear(cx, &self.storage.chunks, event);
                self.step(event);
            }
            Message::Child(Envelope { id, event, .. }) if self.ending.as_ref().and_then(Ending::id) == Some(id) => {
                self.hear_ending(&event);
            }
            Message::Exit(departure, port) => self.depart(departure, port),
            Message::LargeSent { gateway, cursor, sent } => self.clients.large_sent(cx, &gateway, cursor, sent),
            Message::PeersChanged => self.step(Event::Peers(peers::liveness(cx))),
            Message::Tick => {
                self.tick = Timer::default();
                self.clients.tick();
                let core = &self.core;
                let events = [
                    self.leases.tick(cx, core),
                    self.process.tick(core),
                    self.storage.tick(core),
                ];
                self.steps(events.into_iter().flatten().chain([Event::Tick]));
            }
            Message::Alarm => {
                self.alarm = Timer::default();
                self.step(Event::Alarm(self.attendance()));
            }
            Message::Leased { asked, msg_id, lease } => {
                let events = match self.leases.answered(asked, lease) {
                    Some(Ok(lease)) => {
                        let children = self.cuda.children.granted(cx, process, &self.leases.indices(lease));
                        children
                            .into_iter()
                            .chain(self.cuda.admit(cx, process, &mut self.leases, msg_id, lease))
                            .collect()
                    }
                    Some(result) => vec![Event::Leased { msg_id, result }],
                    None => Vec::new(),
                };
                self.steps(events);
            }
            Message::LeaseLost(lease, error) => {
                let lost = self.leases.lost(lease, &error);
                self.steps(lost);
            }
            // News of an earlier process are void.
            Message::Child(Envelope { id, .. })
            | Message::FilesHere(id, _)
            | Message::GpusWanted(id)
            | Message::GpusBlocked(id, _)
            | Message::GpusSpared(id)
            | Message::Children(id, ..)
            | Message::Suspension(id, _)
            | Message::Back(id, _)
                if process.id() != Some(id) => {}
            Message::Child(envelope) => self.process_event(envelope.event),
            Message::FilesHere(_, brought) => self.directory.files_are_here(cx, process, brought),
            Message::GpusBlocked(_, at) if self.cuda.was_vacating(at) => {}
            Message::GpusWanted(_) | Message::GpusBlocked(..) => self.step(Event::GpusWanted),
            Message::GpusSpared(_) => self.step(Event::GpusSpared),
            Message::Children(_, look, seen) => {
                let children = self
                    .cuda
                    .children
                    .seen(cx, process, look, seen, &self.leases.all_indices());
                self.steps(children);
            }
            Message::Suspension(_, result) => self.suspended(result),
            Message::Back(_, back) => {
                let resumed = self.cuda.resumed(cx, process, back);
                self.step(resumed);
                let leased = self.cuda.grant(&self.leases);
                self.steps(leased);
            }
            Message::MayStop(plan, port) => {
                self.step(Event::Stop(Some(plan)));
                let _ = port.send(self.core.may_stop());
            }
            Message::Summary(port) => drop(port.send(self.summary())),
            Message::Info(port) => drop(port.send(self.info())),
            // A replica that has lost its state may need any chunk. Without an answer none is dropped.
            Message::Blobs(_) if self.log.group.trouble().is_some() => {}
            Message::Blobs(port) => {
                let mut blobs = self.core.state().manifest().blobs();
                blobs.extend(self.core.arriving());
                let _ = port.send((self.core.state().version(), blobs));
            }
        }
        if has_rival {
            self.spare.note_rival();
        }
        if has_rival || may_have_grown {
            let room = self
                .spare
                .claim(&self.cx, &self.core, &self.process, self.cuda.devices());
            self.steps(room);
        } else if self.spare.id().is_none() {
            self.end_spare();
        }
        self.schedule_tick();
    }

    fn end_spare(&mut self) {
        let room = self.spare.give_up();
        self.steps(room);
    }

    /// Lets the core decide and performs what it decided.
    fn step(&mut self, event: Event) {
        self.core.set_level(self.cx.level());
        self.spare.has_changed |= matches!(event, Event::ForeignGpus) && !self.cuda.devices().is_empty();
        let actions = self.core.step(now(), event);
        self.process.prepare(&self.cx, &self.core, &actions);
        self.storage.note_chunks(&self.core);
        for action in actions {
            self.perform(action);
        }
        self.cuda.note_loss(&self.cx, &self.core);
        self.leases.offer(self.core.offered_lease());
        self.clients.outbox.note_cell(now(), self.core.cell().is_some());
        self.clients.flush(&self.cx);
        let alarm = self.core.alarm(self.attendance());
        self.alarm.set(&self.cx, alarm, || Message::Alarm);
        self.storage.count_stored(&self.cx, &self.core);
    }

    fn steps(&mut self, events: impl IntoIterator<Item = Event>) {
        events.into_iter().for_each(|event| self.step(event));
    }

    /// A replica that waits for nothing and serves no gateway does not tick at all.
    fn schedule_tick(&mut self) {
        let deadlines = [
            self.core.deadline(),
            self.clients.deadline(),
            self.leases.deadline(),
            self.process.deadline(&self.core),
        ];
        let next = deadlines.into_iter().flatten().min();
        let next = next.map(|at| at.max(now() + LEAST_PAUSE));
        self.tick.set(&self.cx, next, || Message::Tick);
    }

    fn process_event(&mut self, mut event: ProcessEvent) {
        let (cx, process, chunks) = (&self.cx, &self.process, &self.storage.chunks);
        match &mut event {
            ProcessEvent::Message {
                channel: Channel::Shell,
                message,
            } => {
                if let Some(meta) = self.leases.usage.meta(message, cx.services.mesh.local().as_str()) {
                    return self.step(Event::Reply(std::mem::take(message), Box::new(meta)));
                }
            }
            ProcessEvent::Exited { why } => {
                tracing::info!(why, "python process ended");
                self.end_process(why);
            }
            ProcessEvent::Cuda { shown } => self.cuda.has_started(cx, process, shown.clone()),
            // A process that nobody has asked must not get an answer.
            ProcessEvent::Aside { .. } if !matches!(cx.services.gpus.release_by(), Release::Checkpoint(_)) => {}
            ProcessEvent::Aside { against: None } => self.cuda.suspend(cx, process),
            ProcessEvent::Aside { against: Some(why) } => self.suspended(Suspension::Stays(why.clone())),
            ProcessEvent::Vacated { indices } => self.cuda.vacated(cx, indices.clone()),
            ProcessEvent::Released(_) | ProcessEvent::ReleasedAtPrompt(_) | ProcessEvent::GpuRest { .. } => {
                let looking = self.cuda.children.look_now(cx, process);
                self.steps(looking);
            }
            ProcessEvent::Delta(delta) => {
                if delta.groups.iter().all(|group| group.chunks().next().is_none()) {
                    // Chunks that were sent for this change belong to a capture that an interrupt has cut, so none is replicated.
                    chunks.forget_progress();
                }
                self.directory.name_files(cx, delta);
            }
            ProcessEvent::Building { .. } => self.directory.note_demand(&self.core),
            ProcessEvent::Ready { pid } => {
                self.directory.has_entered(cx, *pid);
                cx.note_python(Status::Running, None);
            }
            ProcessEvent::Ask { id, question } => {
                self.directory
                    .answer_question(cx, process, chunks, *id, question.clone())
            }
            ProcessEvent::Files { id, paths } => self.directory.publish(cx, process, chunks, *id, paths),
            ProcessEvent::Applied { failed, .. } if !failed.is_empty() => {
                // The child put placeholders in their place that say so.
                tracing::warn!(?failed, "a part of the session could not be rebuilt here");
            }
            _ => {}
        }
        self.step(Event::Child(event));
    }

    fn end_process(&mut self, why: &str) {
        if self.process.end() {
            self.storage.chunks.forget_progress();
            self.spare.lose_process();
            self.cuda.lose_process(&self.cx, &self.leases);
            self.cx.note_python(Status::Restarting, Some(why));
        }
    }

    fn suspended(&mut self, result: Suspension) {
        let suspended = self.cuda.suspended(&self.cx, &self.process, result);
        self.step(suspended);
        let events = self.cuda.bring_process(&self.cx, &self.process, &self.leases);
        self.steps(events);
    }

    fn info(&self) -> ReplicaInfo {
        let (mut info, group, chunks) = (self.core.info(), &self.log.group, &self.storage.chunks);
        if info.role == Role::Standby && !group.counts() {
            info.role = Role::Joining;
        }
        info.connections = self.clients.outbox.connections();
        info.replicating = chunks.progress();
        info.log = group.status().applied.map_or(0, |applied| applied.0);
        info.lacks = chunks.count_missing(&self.core.awaited_chunks()) as u64;
        info
    }

    /// None unless the replica may end now.
    fn summary(&self) -> Option<Summary> {
        self.core.may_hibernate(self.attendance()).then(|| Summary {
            info: self.info(),
            blobs: self.core.state().manifest().blobs().into_iter().collect(),
        })
    }

    fn attendance(&self) -> Attendance {
        match self.clients.attendance() {
            Attendance::None if !self.log.group.is_dormant() => Attendance::Traffic,
            attendance => attendance,
        }
    }
}
