//! The kernel's log: its state machine as consensus sees it, and what this replica wants of the group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_consensus::{Group, Newcomers, ReplicaId, Shape};
use nbos_mesh::codec::to_bytes;
use nbos_mesh::{NodeName, Responder};
use nbos_protocol::internal::Coded;
use nbos_protocol::{Known, Member, ReplicaReply};
use nbos_supervision::{SpawnTask, Tree};
use ractor::ActorRef;

use super::actor::State;
use super::message::Message;
use crate::core::{Event, ProposalId};
use crate::state::{Command, KernelState, ReplicaNumber};

/// After this a proposal's fate counts as unknown and it is made again.
const PROPOSE_WITHIN: Duration = Duration::from_secs(2);

/// Standbys may hear of a commit this much later: within that time a short cell ends, or a program sends the next one.
const NOTICES_WAIT: Duration = Duration::from_millis(20);

/// A new leader is elected in a fraction of this. Later the executor may be another one.
const TRANSFER_WITHIN: Duration = Duration::from_secs(1);

/// Applies commands to the session and passes them on to the replica actor, which keeps its own view in step.
pub(super) struct LogMachine {
    state: KernelState,
    replica: ActorRef<Message>,
}

impl LogMachine {
    pub(super) fn new(replica: ActorRef<Message>) -> Self {
        Self {
            state: KernelState::default(),
            replica,
        }
    }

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
        self.state.encode()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        self.state = KernelState::decode(snapshot).map_err(|error| error.to_string())?;
        self.tell(Event::Restored(Box::new(self.state.clone())));
        Ok(())
    }
}

/// Shows in the tree why the replica's log does not count. A replica that has applied another history than its group's starts again, because
/// its Python process has that history too.
pub(super) fn attend(group: &Group, tree: &Tree, path: &str, replica: ActorRef<Message>) {
    let attending = group.attend(tree.clone(), format!("{path}/log"));
    replica
        .get_cell()
        .spawn_task(async move { replica.stop(Some(attending.await.to_string())) });
}

pub(super) fn by_replica<T: FromIterator<(ReplicaId, NodeName)>>(members: &[Member]) -> T {
    members
        .iter()
        .map(|it| (ReplicaId(it.replica), it.host.clone()))
        .collect()
}

type Hosts = BTreeMap<ReplicaNumber, NodeName>;

impl State {
    /// Brings the group's membership to what the control state wants. Any replica may be asked, and several at once do no harm: each change
    /// of members is a compare-and-set.
    pub(super) fn reshape(&self, voters: Hosts, learners: Hosts, known: Known, within: Duration, caller: Responder) {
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
        self.myself.spawn_task(async move {
            caller.answer(&match group.reshape(shape, within).await {
                Ok(()) => ReplicaReply::Done,
                Err(error) => ReplicaReply::Refused(error.refusal()),
            });
        });
    }

    pub(super) fn propose(&self, id: ProposalId, command: &Arc<Command>) {
        let body = command.encode();
        // The other replicas have to act at once on a new executor, a cut cell or a restart.
        let is_routine = match &**command {
            Command::CellStarted(started) => started.epoch == self.core.state().epoch(),
            Command::CellFinished(_) => true,
            _ => false,
        };
        self.group
            .delay_notices(if is_routine { NOTICES_WAIT } else { Duration::ZERO });
        let group = self.group.clone();
        let myself = self.myself.clone();
        self.myself.spawn_task(async move {
            if let Err(error) = group.propose(body, PROPOSE_WITHIN).await {
                tracing::debug!(%error, "proposal not confirmed");
                let _ = myself.cast(Message::Event(Event::ProposalFailed(id)));
            }
        });
    }

    /// Hands the leadership of the kernel's group to another replica, if this one has it. Should that fail, the group keeps its leader.
    pub(super) fn offer_leadership(&self, to: ReplicaNumber) {
        let group = self.group.clone();
        let status = group.status();
        let leads = status.leader.is_some_and(|(leader, _)| leader == group.replica());
        if !leads || status.members_changing {
            return;
        }
        self.myself.spawn_task(async move {
            if let Err(error) = group.transfer_to(ReplicaId(to), TRANSFER_WITHIN).await {
                tracing::debug!(%error, to, "the executor does not lead the kernel's group");
            }
        });
    }
}
