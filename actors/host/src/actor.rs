//! The host actor: keeps the replicas that the control state wants here, and tells about them.

mod hibernation;
mod loops;
mod renames;

use std::collections::BTreeMap;
use std::sync::{Arc, Once, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use nbos_consensus::{GroupId, ReplicaId};
use nbos_control::ControlHandle;
use nbos_foreign::Keeper;
use nbos_kernel::internal::{Assignment, Departure, start_replica};
use nbos_kernel::{HostServices, ReplicaHandle};
use nbos_mesh::{Delivery, Responder};
use nbos_protocol::internal::{Coded, Specification};
use nbos_protocol::{GpuFault, HOST_PATH, HostInfo, HostReply, HostRequest, KernelId};
use nbos_supervision::{BackOff, ChildSpec, Restart, SpawnTask, Status, SupervisorHandle, Tree};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};

use crate::garbage::{Collection, Source, collect};
use crate::plan::{self, Change, Inherited, Running, plan};
use crate::stand_in::Hibernating;

/// A replica answers at once or is hung.
const INFO_WITHIN: Duration = Duration::from_millis(400);

/// The pause before a start or a collection is tried again.
const RETRY: Duration = BACK_OFF.first;

/// The pause grows while a replica fails again and again: each attempt reads its whole snapshot.
const BACK_OFF: BackOff = BackOff::from_millis(500, 16_000);

pub struct Host;

#[derive(Clone)]
pub struct Arguments {
    pub services: HostServices,
    pub control: ControlHandle,
    pub tree: Tree,
    /// Supervises the replicas.
    pub replicas: SupervisorHandle,
    /// For kernels in other languages, with the supervisor that they run below.
    pub foreign: (nbos_foreign::Services, SupervisorHandle),
    /// Replicas of a kernel, for the subscription ratio.
    pub replication: u32,
}

impl Host {
    /// The child of the supervisor `host`.
    pub fn child(arguments: Arguments) -> ChildSpec {
        ChildSpec::actor("host", "host", Restart::Permanent, || Self, arguments)
    }
}

pub struct State {
    arguments: Arguments,
    myself: ActorRef<Message>,
    running: Running,
    inherited: Inherited,
    /// Those of `running` that have no actors.
    hibernating: BTreeMap<KernelId, Hibernating>,
    /// The kernel after which each replica's directory is named, if the host makes one.
    directories: BTreeMap<KernelId, KernelId>,
    /// The specs of the kernels here, as these know them.
    specs: BTreeMap<KernelId, Arc<Specification>>,
    /// Replicas whose last start has failed; the tree says why.
    not_started: Vec<KernelId>,
    /// The replicas that are about to stop. Each value is set when the process has ended.
    exits: BTreeMap<KernelId, Arc<OnceLock<()>>>,
    foreign: Keeper,
    /// Attempts in a row that have failed, and when the attempt that is ordered is due.
    retry: (u32, Option<Instant>),
}

pub enum Message {
    Delivery(Delivery),
    /// The control state changed, or something is to be tried again.
    Reconcile,
    /// The answer is true when the collection was made.
    CollectGarbage(Collection, RpcReplyPort<bool>),
    /// The replica is ready to end its actors. The answer asks for the next offer.
    Hibernate(KernelId, RpcReplyPort<()>),
    /// A request waits for the hibernating replica.
    Wake(KernelId),
}

impl ractor::Message for Message {}

impl From<Delivery> for Message {
    fn from(delivery: Delivery) -> Self {
        Self::Delivery(delivery)
    }
}

impl TryFrom<Message> for Delivery {
    type Error = ();

    fn try_from(message: Message) -> Result<Self, ()> {
        match message {
            Message::Delivery(delivery) => Ok(delivery),
            Message::Reconcile | Message::CollectGarbage(..) | Message::Hibernate(..) | Message::Wake(_) => Err(()),
        }
    }
}

impl Actor for Host {
    type Msg = Message;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Message>, arguments: Arguments) -> Result<State, ActorProcessingErr> {
        arguments.services.mesh.register(HOST_PATH, myself.get_derived());
        myself.spawn_task(loops::register(arguments.clone()));
        loops::start(&arguments, &myself).await?;
        let (services, supervisor) = arguments.foreign.clone();
        Ok(State {
            foreign: Keeper::new(services, arguments.tree.clone(), supervisor),
            arguments,
            myself,
            running: Running::new(),
            inherited: Inherited::default(),
            hibernating: BTreeMap::new(),
            directories: BTreeMap::new(),
            specs: BTreeMap::new(),
            not_started: Vec::new(),
            exits: BTreeMap::new(),
            retry: (0, None),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Reconcile => state.reconcile(&myself).await,
            Message::CollectGarbage(collection, done) => state.collect_garbage(collection, done),
            Message::Hibernate(kernel, done) => {
                state.hibernate(kernel).await;
                let _ = done.send(());
            }
            Message::Wake(kernel) => state.wake(kernel).await,
            Message::Delivery(delivery) => state.deliver(delivery),
        }
        Ok(())
    }

    /// The only child is the supervisor of the loops. When that gives up, the host fails with it.
    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Message>,
        event: SupervisionEvent,
        State { arguments, .. }: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(_, error) => Err(error),
            SupervisionEvent::ActorTerminated(_, _, why) => {
                let (tree, path) = (&arguments.tree, loops::path(arguments));
                tree.note(&path, "supervisor", Status::Restarting, why.as_deref());
                Ok(loops::start(arguments, &myself).await?)
            }
            _ => Ok(()),
        }
    }
}

impl State {
    async fn reconcile(&mut self, myself: &ActorRef<Message>) {
        let view = self.arguments.control.view();
        if view.version == 0 {
            // Nothing is known yet: that no kernel is placed here would be a guess.
            return;
        }
        let mesh = &self.arguments.services.mesh;
        self.inherited.note(&view, mesh.local(), mesh.incarnation().0);
        self.follow_renames(&view);
        let mut failed = false;
        for kernel in std::mem::take(&mut self.not_started)
            .into_iter()
            .filter(|kernel| !self.running.contains_key(kernel))
        {
            self.arguments.tree.forget(&self.path_of(kernel));
        }
        for change in plan(&view, self.arguments.services.mesh.local(), &self.running) {
            let waits = match &change {
                Change::Stop { kernel, .. } if view.kernels.contains_key(kernel) => {
                    !self.has_exited(*kernel, Departure::HostLeaves)
                }
                Change::Stop { kernel, .. } => !self.has_exited(*kernel, Departure::KernelDeleted),
                Change::Start(assignment) => self.exits.contains_key(&assignment.kernel),
                Change::Members { .. } => false,
            };
            if waits {
                continue;
            }
            let stops = matches!(change, Change::Stop { .. });
            failed |= self.carry_out(change).await.is_err();
            if stops {
                self.arguments.services.objects.collect_soon();
            }
        }
        failed |= !self.foreign.reconcile(&view).await;
        let (failures, due) = self.retry;
        if !failed {
            self.retry = (0, None);
        } else if due.is_none_or(|due| due <= Instant::now()) {
            let pause = BACK_OFF.pause(failures);
            self.retry = (failures + 1, Some(Instant::now() + pause));
            myself.send_after(pause, || Message::Reconcile);
        }
    }

    /// Lets the process of a replica end by itself, while the host goes on with other kernels.
    fn has_exited(&mut self, kernel: KernelId, departure: Departure) -> bool {
        let Some(replica) = self.replica(kernel) else {
            return true;
        };
        let exit = self.exits.entry(kernel).or_insert_with(|| {
            let (exit, myself) = (Arc::new(OnceLock::new()), self.myself.clone());
            let done = Arc::clone(&exit);
            self.myself.spawn_task(async move {
                replica.exit(departure).await;
                let _ = done.set(());
                let _ = myself.cast(Message::Reconcile);
            });
            exit
        });
        exit.get().is_some()
    }

    async fn carry_out(&mut self, change: Change) -> Result<(), ()> {
        if let Change::Start(assignment) = &change {
            let Assignment { kernel, spec, .. } = &**assignment;
            self.directories.insert(*kernel, spec.directory_of(*kernel));
        }
        match change {
            Change::Start(identity) if self.goes_on_hibernating(&identity) => Ok(()),
            Change::Start(identity) => self.start(*identity).await,
            Change::Stop { kernel, replica } => {
                self.running.remove(&kernel);
                self.exits.remove(&kernel);
                if self.hibernating.remove(&kernel).is_some() {
                    self.arguments.tree.forget(&self.path_of(kernel));
                }
                if let Err(error) = self.arguments.replicas.remove(&kernel.to_string()).await {
                    tracing::warn!(%error, %kernel, "replica not stopped in time");
                }
                self.arguments.services.sleepers.forget(kernel, replica);
                let dropped = match GroupId::new(kernel.to_string()) {
                    Ok(group) => self.arguments.services.groups.destroy(&group, ReplicaId(replica)).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = dropped {
                    tracing::warn!(%error, %kernel, replica, "replica's log not dropped");
                }
                let (view, name) = (
                    self.arguments.control.view(),
                    self.directories.remove(&kernel).unwrap_or(kernel),
                );
                let is_unused = !view
                    .kernels
                    .values()
                    .any(|it| view.spec_of(it).directory_of(it.id) == name);
                if let Some(files) = self.arguments.services.files.clone().filter(|_| is_unused) {
                    nbos_supervision::spawn(async move { files.forget(&name.to_string()).await });
                }
                Ok(())
            }
            Change::Members { kernel, membership } => {
                self.wake(kernel).await;
                if let Some(replica) = self.replica(kernel) {
                    replica.set_membership(membership.clone());
                }
                if let Some((_, known)) = self.running.get_mut(&kernel) {
                    *known = membership;
                }
                Ok(())
            }
        }
    }

    async fn start(&mut self, identity: Assignment) -> Result<(), ()> {
        let (kernel, replica, membership) = (identity.kernel, identity.replica, identity.membership.clone());
        if identity.spec.home().is_some() && !self.arguments.services.options.is_isolated() {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| tracing::warn!("cells of named users run under this node's account and can read its secrets; set `[kernel] isolation`"));
        }
        let name = kernel.to_string();
        if let Some(left) = self.replica(kernel) {
            // An earlier life of this actor has left it. It goes on with its cell, unless it is of an older placement.
            if left.info(INFO_WITHIN).await.is_some_and(|info| info.replica == replica) {
                left.set_membership(membership.clone());
                self.running.insert(kernel, (replica, membership));
                return Ok(());
            }
            let _ = self.arguments.replicas.remove(&name).await;
        }
        let services = self.arguments.services.clone();
        let (tree, control) = (self.arguments.tree.clone(), self.arguments.control.clone());
        let path = self.path_of(kernel);
        services.sleepers.forget_summary(kernel, replica);
        tree.forget(&path);
        let is_new = !self.inherited.may_have(kernel);
        let spec = ChildSpec::new(name, "replica", Restart::Permanent, move |supervisor| {
            // Other replicas may have moved since the first start, and the host tells each change only once.
            let view = control.view();
            let record = view.kernels.get(&kernel);
            let identity = record.map_or_else(|| identity.clone(), |record| plan::identity(&view, record, replica));
            let identity = Assignment { is_new, ..identity };
            start_replica(identity, services.clone(), tree.clone(), path.clone(), supervisor)
        });
        match self.arguments.replicas.add(spec).await {
            Ok(_) => {
                self.running.insert(kernel, (replica, membership));
                Ok(())
            }
            Err(error) => {
                tracing::warn!(%error, %kernel, replica, "replica not started");
                let (path, why) = (self.path_of(kernel), error.to_string());
                self.arguments
                    .tree
                    .note(&path, "replica", Status::Restarting, Some(&why));
                self.not_started.push(kernel);
                Err(())
            }
        }
    }

    fn path_of(&self, kernel: KernelId) -> String {
        format!("{}/{kernel}", self.arguments.replicas.path())
    }

    fn replica(&self, kernel: KernelId) -> Option<ReplicaHandle> {
        self.arguments
            .replicas
            .child(&kernel.to_string())
            .map(ReplicaHandle::from)
    }

    fn collect_garbage(&self, collection: Collection, done: RpcReplyPort<bool>) {
        let services = self.arguments.services.clone();
        let view = self.arguments.control.view();
        if view.version == 0 {
            // Nothing is known yet, so any chunk may belong to a session that is placed here.
            return;
        }
        let changes = plan(&view, services.mesh.local(), &self.running);
        let replicas: Option<Vec<_>> = self
            .running
            .keys()
            .map(|kernel| match self.hibernating.get(kernel) {
                Some(replica) => Some(Source::Summary(replica.summary.clone())),
                None => Some(Source::Replica(*kernel, self.replica(*kernel)?)),
            })
            .collect();
        // The chunks of a replica that does not run are not known.
        if let Some(replicas) = replicas.filter(|_| !changes.iter().any(|change| matches!(change, Change::Start(_)))) {
            self.myself.spawn_task(async move {
                let _ = done.send(collect(services, replicas, collection).await);
            });
        }
    }

    fn deliver(&self, delivery: Delivery) {
        let Some((request, responder)) = delivery.question() else {
            return;
        };
        match request {
            HostRequest::Infos => self.infos(responder),
            HostRequest::Host => self.host_info(responder),
            HostRequest::Kernelspecs => {
                let installed = self.foreign.installed();
                tokio::task::spawn_blocking(move || responder.answer(&HostReply::Kernelspecs(installed())));
            }
            HostRequest::Environments => {
                responder.answer(&HostReply::Environments(self.arguments.services.pythons.infos()))
            }
            HostRequest::Fault { gpu, fault } => responder.answer(&self.fault(gpu, fault)),
        }
    }

    fn fault(&self, gpu: u32, fault: GpuFault) -> HostReply {
        let gpus = &self.arguments.services.gpus;
        let done = match fault {
            GpuFault::FallOff => gpus.inject(gpu, nbos_gpu::Fault::FallOff),
            GpuFault::Leak => gpus.inject(gpu, nbos_gpu::Fault::Leak),
            GpuFault::SlowClear => gpus.inject(gpu, nbos_gpu::Fault::SlowClear),
            GpuFault::Repair => gpus.repair(gpu),
        };
        match done {
            Ok(()) => {
                tracing::warn!(gpu, ?fault, "fault injected in a simulated gpu, or ended");
                HostReply::Done
            }
            Err(error) => HostReply::Refused(error.refusal()),
        }
    }

    fn infos(&self, responder: Responder) {
        let replicas: Vec<ReplicaHandle> = self.running.keys().filter_map(|kernel| self.replica(*kernel)).collect();
        let hibernating: Vec<_> = self
            .hibernating
            .values()
            .map(|replica| replica.summary.info.clone())
            .collect();
        let foreign = self.foreign.infos(INFO_WITHIN);
        self.myself.spawn_task(async move {
            let asked = join_all(replicas.iter().map(|replica| replica.info(INFO_WITHIN)));
            let (infos, foreign) = tokio::join!(asked, foreign);
            let infos = infos.into_iter().flatten().chain(hibernating).chain(foreign).collect();
            responder.answer(&HostReply::Infos(infos));
        });
    }

    fn host_info(&self, responder: Responder) {
        let services = self.arguments.services.clone();
        let view = self.arguments.control.view();
        let replication = u64::from(self.arguments.replication.max(1));
        self.myself.spawn_task(async move {
            let name = services.mesh.local().clone();
            let gpus = match services.gpus.inventory().await {
                Ok(gpus) => gpus,
                Err(error) => return responder.send(Err(error.refusal())),
            };
            let placed: Vec<u64> = plan::placed(&view, &name).map(|it| it.spec.gpus.into()).collect();
            let wanted: u64 = placed.iter().sum();
            let installed = (gpus.len() as u64).max(1);
            let info = HostInfo {
                incarnation: services.mesh.incarnation().0,
                replicas: u32::try_from(placed.len()).unwrap_or(u32::MAX),
                warm: u32::try_from(services.warm.idle()).unwrap_or(u32::MAX),
                subscription_millis: wanted * 1_000 / installed / replication,
                gpus,
                name,
            };
            responder.answer(&HostReply::Host(Box::new(info)));
        });
    }
}
