//! The scheduler: serves the control state and decides placements. One a control node; any of them may serve, since
//! the group orders what they propose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use nbos_consensus::{Group, stored};
use nbos_mesh::codec::{self, to_bytes};
use nbos_mesh::{Mesh, NodeName, PeerState, Post, Responder};
use nbos_policy::NotPlaced;
use nbos_protocol::users::{Limit, Resource, Users};
use nbos_protocol::{Code, KernelId, KernelSpec, Refusal, ReplicaInfo, ReplicaReply, ReplicaRequest};
use nbos_supervision::{ChildSpec, Restart};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::choice::{Cluster, Need, When, Wish, choose};
use crate::idle::{self, Idle};
use crate::left::left;
use crate::load::{HostLoad, Loads};
use crate::machine::FORMAT;
use crate::mover;
use crate::moves::Why;
use crate::planner::{self, ClusterView, Planner, Standing};
use crate::protocol::{CONTROL_PATH, Reply, Request, WATCH_PATIENCE};
use crate::rehome;
use crate::relocator::Relocator;
use crate::state::{Command, ControlState, Duty, Outcome};
use crate::view::Extent;

/// Below the client's own limit, so that it hears why.
const PROPOSE_WITHIN: Duration = Duration::from_millis(2_000);

/// A host that is gone for this long is not coming back soon: `nbos up` restarts one within a second, and every kernel is to have all
/// its replicas again ten seconds after a loss.
const LOST_AFTER: Duration = Duration::from_millis(2_500);

/// A replica answers from memory; one that does not is not waited for.
const INFO_WITHIN: Duration = Duration::from_millis(300);

/// Requests served at once; more wait in the caller's own deadline.
const MAX_AT_ONCE: usize = 256;

pub struct Scheduler;

#[derive(Clone)]
pub struct Arguments {
    pub mesh: Mesh,
    pub group: Group,
    pub view: watch::Receiver<Arc<ControlState>>,
    /// Replicas of a kernel.
    pub replicas: usize,
    pub loads: Loads,
    pub planner: Planner,
    pub users: Arc<Users>,
    pub idle: Idle,
}

impl Scheduler {
    /// The child of a control node's supervisor.
    pub fn child(arguments: Arguments) -> ChildSpec {
        ChildSpec::actor("control", "scheduler", Restart::Permanent, || Self, arguments)
    }
}

pub struct State {
    around: Arguments,
    slots: Arc<Semaphore>,
    /// Loops that never end. They end with the actor, however it does.
    background: JoinSet<()>,
}

impl Actor for Scheduler {
    type Msg = Post;
    type State = State;
    type Arguments = Arguments;

    async fn pre_start(&self, myself: ActorRef<Post>, around: Arguments) -> Result<State, ActorProcessingErr> {
        around.mesh.register(CONTROL_PATH, myself.get_derived());
        Actor::spawn_linked(None, Relocator, around.clone(), myself.get_cell()).await?;
        around.planner.begin();
        let mut background = JoinSet::new();
        background.spawn(mover::keep_moving(around.clone()));
        background.spawn(planner::keep(around.clone()));
        background.spawn(rehome::keep_rehoming(around.clone()));
        if around.idle.delete_after > 0 {
            background.spawn(idle::keep_deleting(around.clone()));
        }
        Ok(State {
            around,
            slots: Arc::new(Semaphore::new(MAX_AT_ONCE)),
            background,
        })
    }

    async fn handle(
        &self,
        _: ActorRef<Post>,
        Post(delivery): Post,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        // Hosts tell their load all the time: a loop that panicked is noticed at once, and the supervisor starts everything again.
        if let Some(Err(panicked)) = state.background.try_join_next() {
            return Err(panicked.into());
        }
        let Some(responder) = delivery.reply else {
            if let Ok(Request::Load(load)) = codec::decode(&delivery.body) {
                state.around.loads.hear(delivery.from.node.clone(), load);
            }
            return Ok(());
        };
        match codec::decode::<Request>(&delivery.body) {
            Ok(request) => state.serve(request, responder),
            Err(error) => {
                let why = format!("the request is not readable: {error}");
                responder.send(Err(Refusal::new(Code::ControlRequestUnreadable, why)));
            }
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Post>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.around.mesh.unregister(CONTROL_PATH);
        Ok(())
    }
}

impl State {
    fn serve(&self, request: Request, responder: Responder) {
        let around = self.around.clone();
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() else {
            let reply = Reply::TryAgain {
                why: "the scheduler is busy".to_owned(),
            };
            return responder.send(Ok(to_bytes(&reply)));
        };
        tokio::spawn(async move {
            let reply = match request {
                Request::Create { id, spec } => around.create(id, spec).await,
                Request::CreateForeign { id, spec } => around.create_foreign(id, spec).await,
                Request::Change(command) => around.propose(command).await,
                Request::Move { kernel, from, to } => {
                    around.begin_move(kernel, (from, to), When::Ever, Why::Asked).await
                }
                Request::Drain { host, duty } => around.drain(host, duty).await,
                Request::Load(_) => Reply::Same,
                Request::Scaling => Reply::Scaling(around.planner.info(around.loads.newest())),
                Request::Journal(_) if !around.leads() => Reply::TryAgain {
                    why: "only the leading control node keeps a journal of its policy".to_owned(),
                },
                Request::Journal(request) => Reply::Journal(around.planner.journal(&request)),
                Request::Watch { version, extent } => around.watch(version, extent).await,
            };
            let busy = || Reply::TryAgain {
                why: "too many large answers at once".to_owned(),
            };
            responder.send(Ok(around
                .group
                .pack(&reply, |parcel| parcel.map_or_else(busy, Reply::Large))));
            drop(slot);
        });
    }
}

impl Arguments {
    async fn create(&self, id: KernelId, spec: KernelSpec) -> Reply {
        let state = Arc::clone(&self.view.borrow());
        if let Some(record) = state.kernels.get(&id) {
            return Reply::Outcome(Outcome::Kernel(Box::new(record.clone())));
        }
        if !self.leads() {
            // Two who place at once would choose alike. The client asks the next control node.
            return Reply::TryAgain {
                why: "only the leader places kernels".to_owned(),
            };
        }
        // The log decides in the end; this keeps the policy from placing a kernel that will not come.
        if let Some(refusal) = state.one_too_many(id, &self.kernel_limits(&spec)) {
            return Reply::Outcome(Outcome::Refused(refusal));
        }
        let hosts = match self.planner.place(&self.sight(&state, &self.loads.newest()), id, &spec) {
            Ok(hosts) => hosts,
            // Hosts that are missing may be on their way: who asks is told why not now, and asks again.
            Err(refusal) => return refused(&refusal),
        };
        self.propose(Command::CreateKernel {
            id,
            spec,
            hosts,
            at_us: unix_us(),
        })
        .await
    }

    /// What this node sees now.
    pub(crate) fn sight<'a>(
        &'a self,
        state: &'a ControlState,
        loads: &'a BTreeMap<NodeName, HostLoad>,
    ) -> ClusterView<'a> {
        ClusterView {
            state,
            loads,
            around: self,
        }
    }

    pub(crate) fn standing(&self, host: &NodeName) -> Standing {
        if self.is_up(host) {
            return Standing::Up;
        }
        let peers = self.mesh.subscribe();
        let status = peers.borrow().get(host).map(|status| (status.state, status.since));
        match status {
            Some((PeerState::Down, since)) if since.elapsed() > LOST_AFTER => Standing::Lost,
            _ => Standing::Away,
        }
    }

    /// A request to move a replica, from and to the hosts that it names. Any control node decides: of two decisions at once the group takes the
    /// first.
    pub(crate) async fn begin_move(
        &self,
        kernel: KernelId,
        (from, to): (Option<NodeName>, Option<NodeName>),
        when: When,
        why: Why,
    ) -> Reply {
        let state = Arc::clone(&self.view.borrow());
        let Some(record) = state.kernels.get(&kernel) else {
            return Reply::TryAgain {
                why: format!("kernel {kernel} is not known here"),
            };
        };
        let infos = self.infos_of(&state, kernel).await;
        let newest = infos.iter().max_by_key(|info| info.epoch);
        let wish = Wish {
            from,
            to,
            need: Need::of(record),
            when,
            executor: newest.and_then(|info| info.executor.clone()),
            pinned: newest.into_iter().flat_map(homes).collect(),
            is_optional: why == Why::Foresight,
        };
        match self.seen(&state, |cluster| choose(cluster, record, &wish)) {
            Ok((replica, to)) => {
                self.propose(Command::BeginMove {
                    kernel,
                    from: replica,
                    to,
                    why,
                    at_us: unix_us(),
                })
                .await
            }
            Err(refusal) => Reply::Outcome(Outcome::Refused(refusal)),
        }
    }

    async fn drain(&self, host: NodeName, duty: Duty) -> Reply {
        let state = Arc::clone(&self.view.borrow());
        if state.hosts.get(&host).is_none_or(|record| record.duty != duty) {
            let host = host.clone();
            match self.propose(Command::SetDuty { host, duty }).await {
                Reply::Outcome(Outcome::Done) => {}
                other => return other,
            }
        }
        Reply::Left(self.seen(&state, |cluster| left(cluster, &host)))
    }

    async fn infos_of(&self, state: &ControlState, kernel: KernelId) -> Vec<ReplicaInfo> {
        let replicas = state
            .kernels
            .get(&kernel)
            .into_iter()
            .flat_map(|record| &record.replicas);
        let up = replicas.filter(|placement| self.is_up(&placement.host));
        let asked = up.map(|placement| mover::ask(self, kernel, &placement.host, &ReplicaRequest::Info, INFO_WITHIN));
        let answers = join_all(asked).await;
        let infos = answers.into_iter().filter_map(|reply| match reply? {
            ReplicaReply::Info(info) => Some(*info),
            _ => None,
        });
        infos.collect()
    }

    /// Has something decided by what is known here now.
    pub(crate) fn seen<T>(&self, state: &ControlState, decide: impl FnOnce(&Cluster<'_>) -> T) -> T {
        let loads = self.loads.newest();
        let up: BTreeSet<NodeName> = state.hosts.keys().filter(|host| self.is_up(host)).cloned().collect();
        decide(&Cluster {
            state,
            loads: &loads,
            up: &up,
        })
    }

    pub(crate) fn leads(&self) -> bool {
        self.group.leader().is_some_and(|(_, node)| node == *self.mesh.local())
    }

    fn is_up(&self, host: &NodeName) -> bool {
        host == self.mesh.local() || matches!(self.mesh.peer_state(host), PeerState::Up { .. })
    }

    fn kernel_limits(&self, spec: &KernelSpec) -> Vec<Limit> {
        self.users.limits_of(&spec.person(), Resource::Kernels)
    }

    /// A command that creates a kernel takes its owner's limits along.
    fn limited(&self, command: Command) -> Command {
        let (Command::CreateKernel { id, spec, .. } | Command::CreateForeign { id, spec, .. }) = &command else {
            return command;
        };
        match (*id, self.kernel_limits(spec)) {
            (_, limits) if limits.is_empty() => command,
            (id, limits) => Command::CreateWithin {
                id,
                limits,
                create: Box::new(command),
            },
        }
    }

    pub(crate) async fn propose(&self, command: Command) -> Reply {
        let command = self.limited(command);
        match self
            .group
            .propose(stored::encode(FORMAT, &command), PROPOSE_WITHIN)
            .await
        {
            Ok(answer) => decode_outcome(&answer),
            Err(error) => Reply::TryAgain { why: error.to_string() },
        }
    }

    async fn watch(&self, version: u64, extent: Extent) -> Reply {
        if crate::handle::leader_silence(&self.mesh, &self.group.status()) > WATCH_PATIENCE {
            // The follower asks the next control node, whose view may be newer.
            let why = "this control node does not hear the leader".to_owned();
            return Reply::TryAgain { why };
        }
        let mut view = self.view.clone();
        let newer = view.wait_for(|state| state.version > version);
        match tokio::time::timeout(WATCH_PATIENCE, newer).await {
            Ok(Ok(state)) => Reply::State(extent.of(&state)),
            Ok(Err(_)) | Err(_) => Reply::Same,
        }
    }
}

/// Hosts on which the session has something that cannot leave them.
pub(crate) fn homes(info: &ReplicaInfo) -> impl Iterator<Item = NodeName> {
    let pinned = info.pinned.iter().map(|pinned| &pinned.home);
    let homes = pinned.chain(info.work.iter().map(|work| &work.host));
    homes.map(|home| NodeName::from(home.as_str()))
}

fn refused(refusal: &NotPlaced) -> Reply {
    Reply::Outcome(Outcome::Refused(Refusal::new(refusal.code(), refusal.to_string())))
}

/// Unix time, microseconds.
pub(crate) fn unix_us() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}

fn decode_outcome(answer: &Bytes) -> Reply {
    match codec::decode(answer) {
        Ok(outcome) => Reply::Outcome(outcome),
        Err(error) => Reply::TryAgain { why: error.to_string() },
    }
}
