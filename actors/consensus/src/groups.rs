//! All groups of a node.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::{NodeName, codec};
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle};
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::absence::{Absence, Absences};
use crate::actor::RaftGroup;
use crate::aside::{self, Copies};
use crate::dormancy::Dormancy;
use crate::error::Error;
use crate::founding::{self, Age};
use crate::group::Group;
use crate::id::{GroupId, LogIndex, ReplicaId};
use crate::machine::Machine;
use crate::mark::Mark;
use crate::options::GroupOptions;
use crate::parcel::Parcels;
use crate::recall::{Past, is_blank};
use crate::replica::Replica;
use crate::snapshot::SnapshotFile;
use crate::state_machine::StateMachine;
use crate::status::Status;
use crate::transport::{CallError, Transport};
use crate::types::{Voters, voters_of};
use crate::wal::record::Owner;
use crate::wal::{Health, Log, LogOptions};
use crate::wire::{Ask, RpcEnvelope};

/// The directories of the log and of the snapshots.
pub(crate) const LOG: &str = "log";
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// Requests of other replicas that are answered at once. The senders of further ones are told to try again.
const AT_ONCE: usize = 4096;
/// Elections begun in a second when a node is lost. Thousands of groups that all elect at the same moment would starve each other.
const ELECTIONS_A_SECOND: u32 = 200;

/// The groups of a node: one log, and an actor for each group under one supervisor. Cheap to clone.
#[derive(Clone)]
pub struct Groups {
    inner: Arc<Inner>,
}

struct Inner {
    log: Log,
    dir: PathBuf,
    snapshots: PathBuf,
    transport: Arc<dyn Transport>,
    supervisor: SupervisorHandle,
    running: Mutex<BTreeMap<GroupId, Arc<Replica>>>,
    absences: Absences,
    requests: Semaphore,
    /// Elections, and other work that ends with the groups.
    tasks: Mutex<JoinSet<()>>,
}

/// How a replica comes to its group.
#[derive(Clone, Copy)]
enum Origin<'a> {
    /// The group adds it.
    Added,
    Founder(&'a Voters),
    /// A founder of a group that has begun after this process.
    NewFounder(&'a Voters),
    /// A founder of a group that must have exactly these members.
    Fixed(&'a Voters),
}

/// The log stays young until this node's replicas have been complete for this long. By then the node has started every replica that the
/// control state places on it.
const YOUTH: Duration = Duration::from_secs(600);
const LOOK_EVERY: Duration = Duration::from_secs(10);

fn child(group: &GroupId, replica: Arc<Replica>) -> ChildSpec {
    ChildSpec::actor(group.as_str(), "raft group", Restart::Transient, || RaftGroup, replica)
}

async fn grow_up(groups: Weak<Inner>) {
    let mut whole_since = Instant::now();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(inner) = groups.upgrade() else { return };
        let whole = {
            let running = inner.running.lock();
            !running.is_empty() && running.values().all(|replica| replica.past.is_whole())
        };
        if !whole {
            whole_since = Instant::now();
        } else if whole_since.elapsed() >= YOUTH {
            match inner.log.grow_up() {
                Ok(()) => return,
                Err(error) => tracing::warn!(%error, "log stays young"),
            }
        }
    }
}

impl Inner {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}

impl Groups {
    /// Opens the log in `dir`. `supervisor` supervises the groups; it must have no other children.
    pub async fn open(
        dir: &Path,
        transport: Arc<dyn Transport>,
        supervisor: SupervisorHandle,
        options: LogOptions,
    ) -> Result<Self, Error> {
        let (log_dir, snapshots) = (dir.join(LOG), dir.join(SNAPSHOTS));
        let unavailable = |why: String| Error::LogUnavailable {
            dir: dir.to_owned(),
            why,
        };
        let kept = snapshots.clone();
        let opening = tokio::task::spawn_blocking(move || {
            let log = Log::open(&log_dir, &options)?;
            match nbos_private::narrow_files(&kept) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::LogUnavailable {
                    dir: kept,
                    why: error.to_string(),
                }),
                _ => Ok(log),
            }
        });
        let log = opening.await.map_err(|error| unavailable(error.to_string()))??;
        let running = Mutex::new(BTreeMap::new());
        let requests = Semaphore::new(AT_ONCE);
        let inner = Arc::new(Inner {
            log,
            dir: dir.to_owned(),
            snapshots,
            transport,
            supervisor,
            running,
            absences: Absences::default(),
            requests,
            tasks: Mutex::default(),
        });
        if inner.log.is_young() {
            inner.spawn(grow_up(Arc::downgrade(&inner)));
        }
        Ok(Self { inner })
    }

    /// Runs a replica of a group that is founded with these members, of which this node's replica must be one. Call it with the same
    /// members on the node of each. A replica that the log knows goes on from there.
    ///
    /// # Errors
    /// [`Error::NotMember`] when `replica` is not among the members, [`Error::LogFailed`], and those of [`Self::start`].
    pub async fn found(
        &self,
        group: GroupId,
        replica: ReplicaId,
        founders: &BTreeMap<ReplicaId, NodeName>,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Group, Error> {
        self.run((group, replica), Origin::Founder(founders), machine, options)
            .await
    }

    /// As [`Self::found`], for a group that the caller knows to have begun after this process. The replica cannot have had a log on a
    /// lost disk, so it votes without asking the others first.
    pub async fn found_new(
        &self,
        group: GroupId,
        replica: ReplicaId,
        founders: &BTreeMap<ReplicaId, NodeName>,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Group, Error> {
        self.run((group, replica), Origin::NewFounder(founders), machine, options)
            .await
    }

    /// As [`Self::found`], for a group of the control nodes with the members of `cluster.toml`. Such a group is new only if all its members say
    /// so. A replica that learns from another one that the group has other members is in trouble with NB0127.
    pub async fn found_fixed(
        &self,
        group: GroupId,
        replica: ReplicaId,
        members: &BTreeMap<ReplicaId, NodeName>,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Group, Error> {
        self.run((group, replica), Origin::Fixed(members), machine, options)
            .await
    }

    /// Compares the stored members of a group of the control nodes with those of `cluster.toml`, before a replica of it starts. A replica
    /// of other members that has never voted is dropped. Returns whether this node has taken part in the group.
    ///
    /// # Errors
    /// NB0127.
    pub async fn check_members(&self, group: &GroupId, wanted: &BTreeMap<ReplicaId, NodeName>) -> Result<bool, Error> {
        let failed = |error: io::Error| Error::LogFailed { why: error.to_string() };
        let (mut other, mut has_taken_part) = (None, false);
        for owner in self.known().into_iter().filter(|(known, _)| known == group) {
            let mut store = self.inner.log.store(&owner);
            let is_blank = is_blank(&mut store).await.map_err(failed)?;
            let first = store.try_get_log_entries(..1).await.map_err(failed)?.pop();
            let stored = match first.map(|entry| entry.payload) {
                Some(EntryPayload::Membership(founders)) => Some(voters_of(&founders)),
                // A damaged snapshot is put aside when its replica starts, and the other members are asked then.
                _ => aside::read_meta(&SnapshotFile::new(&self.inner.snapshots, &owner))
                    .await
                    .unwrap_or_default()
                    // Members that a later entry has set were changed on purpose.
                    .filter(|meta| meta.last_membership.log_id().is_none_or(|entry| entry.index == 0))
                    .map(|meta| voters_of(meta.last_membership.membership())),
            };
            match stored.filter(|stored| stored != wanted) {
                None => has_taken_part |= !is_blank,
                Some(_) if is_blank => self.destroy(group, owner.1).await?,
                Some(stored) => other = Some(stored),
            }
        }
        // Released versions left the log of a second group behind after such a change; the group of the file still counts.
        match other {
            Some(stored) if !has_taken_part => Err(Error::other_members(group, &stored, wanted)),
            _ => Ok(has_taken_part),
        }
    }

    /// Runs a replica. A replica that the log knows goes on from there; another one begins empty and waits until the group adds it.
    ///
    /// # Errors
    /// [`Error::AlreadyRunning`] when the group runs here. [`Error::SnapshotDamaged`] when no other replica has the state,
    /// [`Error::Internal`].
    pub async fn start(
        &self,
        group: GroupId,
        replica: ReplicaId,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Group, Error> {
        self.run((group, replica), Origin::Added, machine, options).await
    }

    async fn run(
        &self,
        owner: Owner,
        origin: Origin<'_>,
        machine: Box<dyn StateMachine>,
        options: GroupOptions,
    ) -> Result<Group, Error> {
        let (group, replica) = owner.clone();
        let (founders, fixed) = match origin {
            Origin::Added => (None, None),
            Origin::Founder(founders) | Origin::NewFounder(founders) => (Some(founders), None),
            Origin::Fixed(members) => (Some(members), Some(members.clone())),
        };
        if founders.is_some_and(|founders| !founders.contains_key(&replica)) {
            return Err(Error::NotMember { group, replica });
        }
        if self.get(&group).is_some() {
            return Err(Error::AlreadyRunning { group });
        }
        let copies = match founders.map(BTreeMap::len) {
            Some(1) => Copies::OnlyHere,
            _ => Copies::Elsewhere,
        };
        let log = &self.inner.log;
        let stored = aside::mend(&self.inner.dir, log, &owner, copies).await?;
        let age = match founders {
            Some(founders) => founding::begin(log.store(&owner), founders).await,
            None => Ok(Age::Grown),
        };
        let age = age.map_err(|why| Error::LogFailed { why })?;
        let mark = Mark::new(&self.inner.snapshots, &owner);
        let may_be_lost = log.is_young() && !matches!(origin, Origin::NewFounder(_));
        let past = Past::of(log.store(&owner), may_be_lost, mark, fixed).await;
        let past = past.map_err(|error| Error::LogFailed { why: error.to_string() })?;
        let began_with = log.store(&owner).read_committed().await.unwrap_or_default();
        let file = SnapshotFile::new(&self.inner.snapshots, &owner);
        let replica = Arc::new(Replica {
            past,
            owner,
            began_with,
            doubts: Mutex::default(),
            trouble: watch::Sender::new(None),
            arrival: Mutex::default(),
            parcels: Parcels::default(),
            options,
            transport: self.inner.transport.clone(),
            log: self.inner.log.clone(),
            machine: Machine::new(group.clone(), machine, file, stored),
            raft: watch::Sender::new(None),
            status: watch::Sender::new(Status::default()),
            parking: Arc::default(),
            dormancy: Dormancy::default(),
            notices_wait: Arc::default(),
            campaigns: Mutex::default(),
            here: Mutex::default(),
            heard: Mutex::new(None),
            active: Mutex::new(Instant::now()),
        });
        if replica.past.has_lost_entries() {
            replica.note_recovering();
        }
        {
            let mut running = self.inner.running.lock();
            if running.contains_key(&group) {
                return Err(Error::AlreadyRunning { group });
            }
            running.insert(group.clone(), replica.clone());
        }
        if let Err(error) = self.inner.supervisor.add(child(&group, replica.clone())).await {
            self.inner.running.lock().remove(&group);
            return Err(replica.machine.failure().unwrap_or_else(|| replica.internal(error)));
        }
        let group = Group { replica };
        if let (Age::Newborn, Some(founders)) = (age, founders) {
            self.inner.spawn(founding::assemble(group.clone(), founders.clone()));
        }
        Ok(group)
    }

    /// The replica of a group that runs here.
    pub fn get(&self, group: &GroupId) -> Option<Group> {
        let replica = self.inner.running.lock().get(group).cloned()?;
        Some(Group { replica })
    }

    /// Replicas in the log, running or not.
    pub fn known(&self) -> Vec<(GroupId, ReplicaId)> {
        self.inner.log.known()
    }

    /// The last entry in the log of a replica, running or not.
    pub fn last_log(&self, group: &GroupId, replica: ReplicaId) -> Option<LogIndex> {
        self.inner.log.last_index(&(group.clone(), replica)).map(LogIndex)
    }

    /// Announces that a replica stops for a while. Each request of another replica calls `summon`, and waits for the end of the absence.
    pub fn absence(&self, group: GroupId, summon: impl Fn() + Send + Sync + 'static) -> Absence {
        self.inner.absences.begin(group, Arc::new(summon))
    }

    /// Stops a replica. Its log stays.
    pub async fn stop(&self, group: &GroupId) -> Result<(), Error> {
        if self.inner.running.lock().remove(group).is_some() {
            let removed = self.inner.supervisor.remove(group.as_str()).await;
            removed.map_err(|error| Error::Internal {
                group: group.clone(),
                why: error.to_string(),
            })?;
        }
        Ok(())
    }

    /// Stops a replica if it runs and forgets all about it. Its id must not be used again.
    pub async fn destroy(&self, group: &GroupId, replica: ReplicaId) -> Result<(), Error> {
        if self.get(group).is_some_and(|running| running.replica() == replica) {
            self.stop(group).await?;
        }
        let owner = (group.clone(), replica);
        self.inner.log.forget(&owner).await?;
        let file = SnapshotFile::new(&self.inner.snapshots, &owner);
        let removed = file
            .remove()
            .and_then(|()| Mark::new(&self.inner.snapshots, &owner).remove());
        removed.map_err(|error| Error::Internal {
            group: group.clone(),
            why: error.to_string(),
        })
    }

    /// Watches whether the log accepts writes. When the log has failed, the process has to end and start again.
    pub fn health(&self) -> watch::Receiver<Health> {
        self.inner.log.health()
    }

    /// Answers a request that another node's transport sent.
    ///
    /// # Errors
    /// `NB0307` when the replica that is addressed does not run here.
    pub async fn deliver(&self, node: &NodeName, body: &[u8]) -> Result<Bytes, CallError> {
        let Ok(_permit) = self.inner.requests.try_acquire() else {
            let refusal = ErrorCode::TooManyMessages.refusal("too many requests at once");
            return Err(CallError::Refused(refusal));
        };
        let envelope: RpcEnvelope = codec::decode(body).map_err(|error| CallError::Refused(error.refusal()))?;
        self.inner.absences.summon(&envelope.group).await;
        let replica = self.inner.running.lock().get(&envelope.group).cloned();
        let is_for_any = matches!(envelope.ask, Ask::Rescue(_));
        let Some(replica) = replica.filter(|replica| is_for_any || replica.me() == envelope.to) else {
            let error = Error::NotMember {
                group: envelope.group,
                replica: envelope.to,
            };
            return Err(CallError::Refused(error.refusal()));
        };
        let answer = match envelope.ask {
            Ask::Rescue(step) => replica.rescue(step).await,
            ask => replica.receive(node, envelope.from, ask).await,
        };
        answer.map_err(|error| CallError::Refused(error.refusal()))
    }

    /// Tells the groups that a node is lost: every group that it led and that has a replica here elects a new leader when the lost leader's
    /// lease is over.
    pub fn node_lost(&self, node: &NodeName) {
        self.replace_leader(node, false);
    }

    /// Tells the groups that a node's process has certainly ended: every group that it led and that has a replica here elects a new leader
    /// at once.
    pub fn node_ended(&self, node: &NodeName) {
        self.replace_leader(node, true);
    }

    /// Tells the control group that a node is silent. While it is parked no missing heartbeat tells it, and its leader acts without being
    /// asked. Other groups wait until the node is lost: a stall of a second must not wake thousands.
    pub fn node_suspected(&self, node: &NodeName) {
        let is_affected = |group: &Group| group.status().parked && group.leader().is_some_and(|(_, on)| on == *node);
        if let Some(group) = self.get(&GroupId::control()).filter(is_affected) {
            // Should this fail, the replica is awake and campaigns by its own clock.
            self.inner.spawn(async move { drop(group.elect().await) });
        }
    }

    fn replace_leader(&self, node: &NodeName, ended: bool) {
        let led = |replica: &&Arc<Replica>| {
            // A dormant replica looks for a leader when it has work.
            !*replica.dormancy.is_dormant.borrow()
                && replica
                    .status
                    .borrow()
                    .leader
                    .as_ref()
                    .is_some_and(|(_, on)| on == node)
        };
        let affected: Vec<_> = self.inner.running.lock().values().filter(led).cloned().collect();
        let between = Duration::from_secs(1) / ELECTIONS_A_SECOND;
        for (position, replica) in (0..).zip(affected) {
            self.inner.spawn(async move {
                tokio::time::sleep(between * position).await;
                let group = Group { replica };
                let elected = match ended {
                    true => group.succeed().await,
                    false => group.elect().await,
                };
                if let Err(error) = elected {
                    tracing::info!(group = %group.id(), %error, "no new leader yet");
                }
            });
        }
    }
}
