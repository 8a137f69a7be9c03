//! The handle of a group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_supervision::Tree;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::id::{GroupId, ReplicaId};
use crate::replica::Replica;
use crate::status::Status;
use crate::wire::{Outcome, Shape, Work};

/// Largest command. It has to fit one message of the mesh (64 MiB) with room to spare.
pub const MAX_COMMAND: usize = 32 << 20;

/// A replica that runs on this node, and through it its group. Cheap to clone; stays valid when the actor behind it is
/// restarted.
#[derive(Clone)]
pub struct Group {
    pub(crate) replica: Arc<Replica>,
}

impl Group {
    pub fn id(&self) -> &GroupId {
        self.replica.group()
    }

    pub fn replica(&self) -> ReplicaId {
        self.replica.me()
    }

    /// Has the group apply a command and returns what its state machine answered.
    ///
    /// Works on every replica: a replica that does not lead sends the command to the leader, and looks for a new leader when that one is
    /// lost. The command may then be applied twice, so the state machine must recognise a command that it has seen.
    ///
    /// # Errors
    /// [`Error::Timeout`] when the outcome is unknown, [`Error::NoLeader`] when the command reached no leader.
    pub async fn propose(&self, command: Bytes, within: Duration) -> Result<Bytes, Error> {
        if command.len() > MAX_COMMAND {
            return Err(Error::TooLarge {
                size: command.len(),
                limit: MAX_COMMAND,
            });
        }
        let began = Instant::now();
        let outcome = self.replica.on_leader(Work::Propose(command), began + within).await?;
        nbos_protocol::histogram::COMMITS.record(began.elapsed());
        match outcome {
            Outcome::Answer(answer) => Ok(answer),
            other => Err(self.replica.internal(format!("{other:?} in answer to a command"))),
        }
    }

    /// Returns when the state machine here has applied all that was committed before the call.
    pub async fn linearize(&self, within: Duration) -> Result<(), Error> {
        let deadline = Instant::now() + within;
        match self.replica.on_leader(Work::Barrier, deadline).await? {
            Outcome::Index(index) => {
                let raft = self.replica.risen().await?;
                let applied = |metrics: &crate::replica::Metrics| {
                    metrics.last_applied.is_some_and(|applied| applied.index >= index)
                };
                self.replica.wait_for(&raft, deadline, applied).await
            }
            other => Err(self.replica.internal(format!("{other:?} in answer to a read"))),
        }
    }

    /// The leader, as far as this replica knows.
    pub fn leader(&self) -> Option<(ReplicaId, NodeName)> {
        self.replica.status.borrow().leader.clone()
    }

    pub fn status(&self) -> Status {
        self.replica.status.borrow().clone()
    }

    /// Watches the replica's status.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.replica.status.subscribe()
    }

    /// Why this replica does not count for its group at present: it learns again what it lost, or has stopped.
    pub fn trouble(&self) -> Option<Error> {
        self.replica.trouble.borrow().clone()
    }

    /// Whether this replica can be part of a majority. A founder on a new node cannot until the others have said that it has forgotten
    /// nothing, and that wait is no [`Self::trouble`] in its first seconds.
    pub fn counts(&self) -> bool {
        self.replica.past.is_whole() && self.trouble().is_none()
    }

    /// Shows the replica's trouble at `path` of the tree while it lasts. Ends only with a trouble that the caller has to act on: after
    /// NB0318 it starts the replica anew, with all that follows its state; after NB0127 it ends the node.
    pub fn attend(&self, tree: Tree, path: String) -> impl Future<Output = Error> + use<> {
        crate::trouble::show(self.replica.trouble.subscribe(), tree, path)
    }

    /// Wakes this replica and campaigns until there is a leader. Call it when the leader's node is known to be lost.
    ///
    /// If the leader lives, the call does no harm: the leader renews its lease, and the followers refuse the election before it begins. If
    /// the leader is lost, its lease has to end first (`election_max` after its last message); the replica campaigns again until then.
    pub async fn elect(&self) -> Result<(), Error> {
        let replica = &self.replica;
        let raft = replica.roused().await?;
        let started = Instant::now();
        let lease = replica.options.election_max;
        let deadline = started + 4 * lease;
        let term = raft.metrics().borrow_watched().current_term;
        let mut metrics = raft.metrics();
        loop {
            let decided = {
                let now = metrics.borrow_and_update();
                now.state.is_leader() || (now.current_term > term && now.current_leader.is_some())
            };
            let heard = *replica.heard.lock();
            if decided || heard.is_some_and(|heard| heard > started) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Error::NoLeader {
                    group: self.id().clone(),
                });
            }
            let again = replica.campaign(&raft).await?;
            if let Ok(Err(_)) = timeout_at(again.min(deadline), metrics.changed()).await {
                return Err(replica.stopped());
            }
        }
    }

    /// Campaigns as [`Self::elect`] does, without waiting for the lease of a leader whose process has ended.
    pub(crate) async fn succeed(&self) -> Result<(), Error> {
        self.replica.inherit(&self.replica.raft()?).await?;
        self.elect().await
    }

    /// Hands leadership to another voter.
    pub async fn transfer_to(&self, to: ReplicaId, within: Duration) -> Result<(), Error> {
        self.change(Work::Transfer { to }, within).await
    }

    /// Makes the group consist of exactly these voters and learners. New members must be running with an empty log. Returns when the change
    /// is committed. After an error, the same call finishes the change.
    ///
    /// # Errors
    /// [`Error::MembersChanged`] when another caller changed the members meanwhile.
    pub async fn reshape(&self, shape: Shape, within: Duration) -> Result<(), Error> {
        self.change(Work::Reshape(shape), within).await
    }

    /// Parks the group now, if this replica leads it and every member has the leader's whole log. True when the group is parked.
    pub async fn park(&self) -> Result<bool, Error> {
        let raft = self.replica.raft()?;
        Ok(self.replica.park(&raft).await)
    }

    /// Says whether a long time without work is expected. The replica then gives up most of its memory, and the next command may have to
    /// wait for an election.
    pub fn allow_dormancy(&self, allowed: bool) {
        self.replica.dormancy.allowed.send_replace(allowed);
    }

    /// Lets followers hear of a commit up to this much later, together with the next entries. It holds while this replica leads, until
    /// another replica brings it work.
    pub fn delay_notices(&self, by: Duration) {
        *self.replica.notices_wait.lock() = by;
    }

    pub fn is_dormant(&self) -> bool {
        *self.replica.dormancy.is_dormant.borrow()
    }

    /// Wakes the group, as any command does.
    pub async fn wake(&self, within: Duration) -> Result<(), Error> {
        self.change(Work::Wake, within).await
    }

    async fn change(&self, work: Work, within: Duration) -> Result<(), Error> {
        self.replica.on_leader(work, Instant::now() + within).await.map(|_| ())
    }
}
