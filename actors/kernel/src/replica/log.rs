//! The kernel's log: its state machine as consensus sees it, and what this replica wants of the group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_consensus::{Group, GroupId, GroupOptions, Newcomers, ReplicaId, Shape};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::internal::Caller;
use nbos_mesh::{Mesh, NodeName};
use nbos_protocol::internal::{Coded, KernelReply, KernelRequest};
use nbos_protocol::{Epoch, Known, Member};
use nbos_supervision::SpawnTask;
use ractor::{ActorProcessingErr, ActorRef};

use super::context::Context;
use super::message::Message;
use crate::core::{Event, ProposalId};
use crate::state::{Command, KernelState, ReplicaNumber};

/// After this a proposal's fate counts as unknown and it is made again.
const PROPOSE_WITHIN: Duration = Duration::from_secs(2);

/// Standbys may hear of a commit this much later: within that time a short cell ends, or a program sends the next one.
const NOTICES_WAIT: Duration = Duration::from_millis(20);

/// A new leader is elected in a fraction of this. Later the executor may be another one.
const TRANSFER_WITHIN: Duration = Duration::from_secs(1);

/// A group that has hibernated needs an election first. The gateway asks again after this time.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);

/// Applies commands to the session and passes them on to the replica actor, which keeps its own view in step.
struct LogMachine {
    mesh: Mesh,
    state: KernelState,
    replica: ActorRef<Message>,
}

impl LogMachine {
    fn tell(&self, event: Event) {
        // The actor may be stopping; the log goes on without it.
        let _ = self.replica.cast(Message::Event(event));
    }
}

impl nbos_consensus::StateMachine for LogMachine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Bytes {
        self.try_apply(index, command).unwrap_or_default()
    }

    fn try_apply(&mut self, _index: u64, command: &[u8]) -> Result<Bytes, String> {
        let command = Command::decode(command).map_err(|error| error.to_string())?;
        let applied = self.state.apply(&command);
        self.tell(Event::Applied(Arc::new(command)));
        Ok(to_bytes(&applied))
    }

    fn snapshot(&self) -> Bytes {
        self.state.encode_at(self.mesh.levels().oldest)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        self.state = KernelState::decode(snapshot).map_err(|error| error.to_string())?;
        self.tell(Event::Restored(Box::new(self.state.clone())));
        Ok(())
    }
}

fn by_replica<T: FromIterator<(ReplicaId, NodeName)>>(members: &[Member]) -> T {
    members
        .iter()
        .map(|it| (ReplicaId(it.replica), it.host.clone()))
        .collect()
}

type Hosts = BTreeMap<ReplicaNumber, NodeName>;

pub(super) struct Log {
    pub(super) group: Group,
}

impl Log {
    pub(super) async fn start(cx: &Context) -> Result<Self, ActorProcessingErr> {
        let (identity, groups) = (&cx.identity, &cx.services.groups);
        let (id, replica) = (GroupId::new(cx.session())?, ReplicaId(identity.replica));
        if groups.get(&id).is_some() {
            // An earlier life of this actor has left it, because a panic or a kill skips `post_stop`.
            groups.stop(&id).await?;
        }
        let machine = Box::new(LogMachine {
            mesh: cx.services.mesh.clone(),
            state: KernelState::default(),
            replica: cx.myself.clone(),
        });
        let (founders, options): (BTreeMap<_, _>, _) = (by_replica(&identity.founders), GroupOptions::kernel());
        let group = match founders.contains_key(&replica) {
            // Users begin with the first of them.
            true if identity.is_new => groups.found_new(id, replica, &founders, machine, options).await,
            true => groups.found(id, replica, &founders, machine, options).await,
            false => groups.start(id, replica, machine, options).await,
        };
        let group = group.map_err(|error| format!("{}: {error}", error.error_code()))?;
        // A replica that has applied another history than its group's starts again, because its Python process has that history too.
        let attending = group.attend(cx.tree.clone(), format!("{}/log", cx.path));
        let myself = cx.myself.clone();
        cx.myself
            .spawn_task(async move { myself.stop(Some(attending.await.to_string())) });
        if identity.membership.has(identity.replica) && groups.last_log(group.id(), replica).is_none() {
            let members = by_replica(&identity.membership.members);
            cx.myself.spawn_task(group.clone().call_for_leader(members));
        }
        Ok(Self { group })
    }

    /// The request comes back to the actor behind all entries that are committed now.
    pub(super) fn catch_up(&self, cx: &Context, request: KernelRequest, caller: Caller) {
        let (group, myself) = (self.group.clone(), cx.myself.clone());
        cx.myself.spawn_task(async move {
            match group.linearize(CATCH_UP_WITHIN).await {
                Ok(()) => drop(myself.cast(Message::CaughtUp(request, caller))),
                Err(_) => caller.answer(KernelReply::Busy),
            }
        });
    }

    /// Brings the group's membership to what the control state wants. Any replica may be asked, and several at once do no harm: each change
    /// of members is a compare-and-set.
    pub(super) fn reshape(
        &self,
        cx: &Context,
        voters: Hosts,
        learners: Hosts,
        known: Known,
        within: Duration,
        caller: Caller,
    ) {
        let named = |hosts: Hosts| hosts.into_iter().map(|(id, host)| (ReplicaId(id), host)).collect();
        let shape = Shape {
            voters: named(voters),
            learners: named(learners),
            newcomers: match known {
                Known::Nothing => Newcomers::CaughtUp,
                Known::HasVoted => Newcomers::Known,
            },
        };
        let group = self.group.clone();
        cx.myself.spawn_task(async move {
            caller.answer(match group.reshape(shape, within).await {
                Ok(()) => KernelReply::Done,
                Err(error) => KernelReply::Refused(error.coded()),
            });
        });
    }

    pub(super) fn propose(&self, cx: &Context, id: ProposalId, command: &Command, epoch: Epoch) {
        let body = command.encode_at(cx.level());
        // The other replicas have to act at once on a new executor, a cut cell or a restart.
        let is_routine = match command {
            Command::CellStarted(started) => started.epoch == epoch,
            Command::CellFinished(_) => true,
            _ => false,
        };
        self.group
            .delay_notices(if is_routine { NOTICES_WAIT } else { Duration::ZERO });
        let group = self.group.clone();
        let myself = cx.myself.clone();
        cx.myself.spawn_task(async move {
            if let Err(error) = group.propose(body, PROPOSE_WITHIN).await {
                tracing::debug!(%error, "proposal not confirmed");
                let _ = myself.cast(Message::Event(Event::ProposalFailed(id)));
            }
        });
    }

    /// Hands the leadership of the kernel's group to another replica, if this one has it. Should that fail, the group keeps its leader.
    pub(super) fn offer_leadership(&self, cx: &Context, to: ReplicaNumber) {
        let group = self.group.clone();
        let status = group.status();
        let leads = status.leader.is_some_and(|(leader, _)| leader == group.replica());
        if !leads || status.members_changing {
            return;
        }
        cx.myself.spawn_task(async move {
            if let Err(error) = group.transfer_to(ReplicaId(to), TRANSFER_WITHIN).await {
                tracing::debug!(%error, to, "the executor does not lead the kernel's group");
            }
        });
    }
}
