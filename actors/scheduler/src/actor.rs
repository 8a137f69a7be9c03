//! The scheduler: serves the control state and decides placements. One a control node; any of them may serve, since
//! the group orders what they propose.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use nbos_consensus::Group;
use nbos_consensus::service::{Answer, Handler};
use nbos_control::internal::{CONTROL_PATH, ControlCommand, ControlRequest, Locations, propose};
use nbos_control::{ControlState, Duty, KernelRecord, Outcome, Why};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::internal::Extensible;
use nbos_mesh::{Mesh, NodeName, PeerState};
use nbos_protocol::internal::{Coded, CodedError, ErrorCode, Specification};
use nbos_protocol::rules::Rules;
use nbos_protocol::time::now_us;
use nbos_protocol::users::{Limit, Resource, Users};
use nbos_protocol::{KernelId, ReplicaInfo};
use nbos_supervision::SpawnTask as _;
use ractor::{Actor, ActorCell, ActorProcessingErr};
use tokio::sync::watch;

use crate::choice::{Cluster, When, Wish, choose, need_in};
use crate::idle::{self, Idle};
use crate::left::left;
use crate::load::Loads;
use crate::planner::{self, Planner, Standing};
use crate::relocator::Relocator;
use crate::{growth, mover, rehome};

/// A host that is gone for this long is not coming back soon: `nbos up` restarts one within a second, and every kernel is to have all
/// its replicas again ten seconds after a loss.
const LOST_AFTER: Duration = Duration::from_millis(2_500);

/// A replica answers from memory; one that does not is not waited for.
const INFO_WITHIN: Duration = Duration::from_millis(300);

/// The outcome of a request. An error says why this node has none now, and the client asks the next one.
pub(crate) type Attempt = Result<Outcome, CodedError>;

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

impl Handler for Arguments {
    const PATH: &str = CONTROL_PATH;
    const KIND: &str = "scheduler";

    fn replica(&self) -> (&Mesh, &Group) {
        (&self.mesh, &self.group)
    }

    fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Answer> {
        Box::pin(async move { self.serve(self.read(request)?).await })
    }

    fn hear(&self, from: NodeName, request: &[u8]) {
        if let Ok(ControlRequest::Load(load, models)) = self.read(request) {
            self.loads.hear(from, load, models);
        }
    }

    /// The loops share the planner, so the failure of one starts all of them again, with a new policy.
    fn start(&self, actor: ActorCell) -> BoxFuture<'_, Result<(), ActorProcessingErr>> {
        Box::pin(async move {
            Actor::spawn_linked(None, Relocator, self.clone(), actor.clone()).await?;
            self.planner.begin();
            actor.spawn_task(mover::keep_moving(self.clone(), actor.clone()));
            actor.spawn_task(planner::dispatch(self.clone(), actor.clone()));
            actor.spawn_task(rehome::keep_rehoming(self.clone()));
            actor.spawn_task(growth::keep_spreading(self.clone()));
            if self.idle.delete_after > 0 {
                actor.spawn_task(idle::keep_deleting(self.clone()));
            }
            Ok(())
        })
    }
}

impl Arguments {
    fn read(&self, request: &[u8]) -> Result<ControlRequest, CodedError> {
        ControlRequest::read(request, self.mesh.levels().newest)
    }

    async fn serve(&self, request: ControlRequest) -> Answer {
        let outcome = match request {
            ControlRequest::Create { id, spec } => self.create(id, spec.0).await?,
            ControlRequest::CreateForeign { id, spec } => self.create_foreign(id, spec.0).await?,
            // The leader places kernels, so a host counts only when the leader has a link to it.
            ControlRequest::Change(ControlCommand::RegisterHost { .. }) if !self.leads() => {
                return Err(ErrorCode::NoLeader.refusal("only the leader registers hosts"));
            }
            ControlRequest::Change(command) => self.propose(command).await?,
            ControlRequest::Move { kernel, from, to } => {
                self.begin_move(kernel, (from, to), When::Ever, Why::Asked).await?
            }
            ControlRequest::Load(..) => Outcome::Done,
            ControlRequest::Drain { host, duty } => return self.drain(host, duty).await,
            ControlRequest::Scaling => return Ok(to_bytes(&self.planner.info(self.loads.newest()))),
            ControlRequest::Journal(request) if self.leads() => return Ok(to_bytes(&self.planner.journal(&request))),
            ControlRequest::Journal(_) => {
                let why = "only the leading control node keeps a journal of its policy";
                return Err(ErrorCode::NoLeader.refusal(why));
            }
            ControlRequest::Watch(position) => {
                return nbos_control::internal::watch(&self.mesh, &self.group, self.view.clone(), position).await;
            }
        };
        Ok(to_bytes(&outcome))
    }

    async fn create(&self, id: KernelId, spec: Arc<Specification>) -> Attempt {
        let state = self.state();
        if let Some(record) = state.kernels.get(&id) {
            return Ok(Outcome::Kernel(Box::new(record.clone())));
        }
        if !self.leads() {
            // Two who place at once would choose alike. The client asks the next control node.
            return Err(ErrorCode::NoLeader.error("only the leader places kernels"));
        }
        // The log decides in the end; this keeps the policy from placing a kernel that will not come.
        if let Some(refusal) = state.one_too_many(id, &self.kernel_limits(&spec)) {
            return Ok(Outcome::Refused(refusal));
        }
        let max = self.planner.max_subscription();
        let beside = self.seen(&state, |cluster| crate::forks::beside_source(cluster, &spec, max));
        // Forks that come together would each find room for their GPUs in the same state.
        let beside = beside.filter(|_| spec.gpus == 0 || self.planner.comes_alone(&state, id));
        let mut hosts = match beside.map_or_else(|| self.planner.place(self, &state, id, &spec), Ok) {
            Ok(hosts) => hosts,
            // Hosts that are missing may be on their way: who asks is told why not now, and asks again.
            Err(why) => return Ok(Outcome::Refused(why.refusal())),
        };
        // The order is the preference as executor.
        let witnesses = self.rules().witnesses;
        let preference = |host: &NodeName| (witnesses.contains(host), state.is_paused(host));
        hosts.sort_by_key(preference);
        self.seen(&state, |cluster| cluster.spread(&mut hosts, need_in(&state, &spec)));
        hosts.sort_by_key(preference);
        // A state that is still held would have to be copied for the change.
        drop(state);
        let (spec, at_us) = (Extensible(spec), now_us());
        self.propose(ControlCommand::CreateKernel { id, spec, hosts, at_us })
            .await
    }

    /// The newest state that this node's replica has applied.
    pub(crate) fn state(&self) -> Arc<ControlState> {
        Arc::clone(&self.view.borrow())
    }

    pub(crate) fn rules(&self) -> Rules {
        self.planner.rules(self)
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
    ) -> Attempt {
        let state = self.state();
        let Some(record) = state.kernels.get(&kernel) else {
            return Err(ErrorCode::KernelUnknown.error(format!("kernel {kernel} is not known here")));
        };
        let infos = self.infos_of(record).await;
        let newest = infos.iter().max_by_key(|info| info.epoch);
        let wish = Wish {
            from,
            to,
            need: need_in(&state, &state.spec_of(record)),
            when,
            executor: newest.and_then(|info| info.executor.clone()),
            pinned: newest.into_iter().flat_map(homes).collect(),
            is_optional: why == Why::Foresight,
        };
        match self.seen(&state, |cluster| choose(cluster, record, &wish)) {
            Ok((replica, to)) => {
                self.propose(ControlCommand::BeginMove {
                    kernel,
                    from: replica,
                    to,
                    why,
                    at_us: now_us(),
                })
                .await
            }
            Err(refusal) => Ok(Outcome::Refused(refusal)),
        }
    }

    async fn drain(&self, host: NodeName, duty: Duty) -> Answer {
        let state = self.state();
        if state.hosts.get(&host).is_none_or(|record| record.duty != duty) {
            let host = host.clone();
            if let Outcome::Refused(refusal) = self.propose(ControlCommand::SetDuty { host, duty }).await? {
                return Ok(to_bytes(&Err::<(), _>(refusal)));
            }
        }
        let left = self.seen(&state, |cluster| left(cluster, &host));
        Ok(to_bytes(&Ok::<_, CodedError>(left)))
    }

    async fn infos_of(&self, kernel: &KernelRecord) -> Vec<ReplicaInfo> {
        let up = kernel.replicas.iter().filter(|placement| self.is_up(&placement.host));
        let asked = up.map(|placement| mover::info(self, kernel.id, &placement.host, INFO_WITHIN));
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Has something decided by what is known here now.
    pub(crate) fn seen<T>(&self, state: &ControlState, decide: impl FnOnce(&Cluster<'_>) -> T) -> T {
        let up: BTreeSet<NodeName> = state.hosts.keys().filter(|host| self.is_up(host)).cloned().collect();
        decide(&Cluster {
            state,
            loads: &self.loads.newest(),
            models: &self.loads.models(),
            locations: Locations::of(state),
            up: &up,
        })
    }

    pub(crate) fn leads(&self) -> bool {
        self.group.leader().is_some_and(|(_, node)| node == *self.mesh.local())
    }

    fn is_up(&self, host: &NodeName) -> bool {
        host == self.mesh.local() || matches!(self.mesh.peer_state(host), PeerState::Up { .. })
    }

    fn kernel_limits(&self, spec: &Specification) -> Vec<Limit> {
        self.rules().users.limits_of(&spec.person(), Resource::Kernels)
    }

    /// A command that creates a kernel takes its owner's limits along.
    fn limited(&self, command: ControlCommand) -> ControlCommand {
        let (ControlCommand::CreateKernel { id, spec, .. } | ControlCommand::CreateForeign { id, spec, .. }) = &command
        else {
            return command;
        };
        match (*id, self.kernel_limits(&spec.0)) {
            (_, limits) if limits.is_empty() => command,
            (id, limits) => ControlCommand::CreateWithin {
                id,
                limits,
                create: Box::new(Extensible(command)),
            },
        }
    }

    pub(crate) async fn propose(&self, command: ControlCommand) -> Attempt {
        propose(&self.group, &self.view, self.limited(command)).await
    }

    /// Proposes what a loop has decided. True when the group has taken it; otherwise the loop decides anew at its next look.
    pub(crate) async fn record(&self, command: ControlCommand) -> bool {
        match self.propose(command).await {
            Ok(Outcome::Done | Outcome::Kernel(_)) => return true,
            Ok(Outcome::Refused(refusal)) => tracing::warn!(%refusal, "a decision of the scheduler is refused"),
            Err(why) => tracing::warn!(%why, "a decision of the scheduler is not agreed on yet"),
        }
        false
    }
}

/// Hosts on which the session has something that cannot leave them.
pub(crate) fn homes(info: &ReplicaInfo) -> impl Iterator<Item = NodeName> {
    let pinned = info.pinned.iter().map(|pinned| &pinned.home);
    let homes = pinned.chain(info.work.iter().map(|work| &work.host));
    homes.map(|home| NodeName::from(home.as_str()))
}
