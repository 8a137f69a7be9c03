//! A kernel's chunks in the object store of this host and its peers: how they are taken in, settled on a quorum, and brought here.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{Coded, ErrorCode};
use nbos_protocol::users::Limit;
use nbos_protocol::{Refusal, Replicating};
use nbos_supervision::{BackOff, spawn};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use crate::holds::Holder;
use crate::user::User;
use crate::{BlobId, Error, FIRST_DEFERRABLE_RANK, Group, Hold, Objects};

mod session;

/// Pause between two attempts while a disk is full or too few hosts answer: short beside what it takes a person to make room.
const RETRY: Duration = Duration::from_millis(500);

/// A full disk starts a sweep. For this time the user is not told, and attempts follow each other quickly.
const SWEEP_TAKES: Duration = Duration::from_secs(1);
const RETRY_SOON: Duration = Duration::from_millis(50);

/// An attempt takes at least this long: a host without room has to get round to saying so, or the last one would end
/// without the reason.
const ATTEMPT: Duration = Duration::from_secs(2);

/// Chunks settled or pulled at a time: 64 MiB.
const BATCH: usize = 16;

/// One attempt to bring a group's chunks here; what arrived stays.
const FETCH_WITHIN: Duration = Duration::from_secs(60);

/// The executor sends its chunks to every peer by itself; only what is still missing after this is asked for.
const PULL_AFTER: Duration = Duration::from_secs(3);

/// The same for chunks that a new replica waits for: as long as a handful of entries of the log take.
const PULL_SOON: Duration = Duration::from_millis(50);

/// Each attempt that failed doubles the pause before the next one, up to this.
const PULL_LATEST: Duration = Duration::from_secs(10);

/// Attempts of [`Chunks::pull`]: ten minutes of pauses.
const PULLS: u32 = 64;

/// A chunk that is not stored after this time waits for a disk that stands still. It is half of the time for which a replica waits for
/// any news of a cell's end.
const STALLED: Duration = Duration::from_secs(5);

/// A training stands still for so long at most when its save point cannot be stored, and for the time that a slow link takes.
const RUNNING_WITHIN: Duration = Duration::from_secs(10);
const SLOW_BYTES_PER_S: u64 = 30_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchFailure {
    /// Every host that could have it says that it does not.
    Nowhere(String),
    /// It may work later.
    Later,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct Chunks {
    objects: Objects,
    peers: Arc<RwLock<Peers>>,
    /// How long a full or stalled disk, or a missing majority, is waited for.
    within: Duration,
    /// No single change may be larger.
    limit: Option<Limit>,
    /// The change that is being captured.
    progress: Arc<Mutex<Progress>>,
    /// The change that is being settled, which may be an earlier one.
    settling: Arc<Mutex<Weak<Mutex<Progress>>>>,
    holder: Holder,
    user: Option<User>,
    ledger: Arc<Mutex<session::Ledger>>,
    /// The chunks that [`Chunks::pull`] has yet to bring.
    wanted: Arc<Mutex<BTreeSet<BlobId>>>,
    holds_back: Arc<AtomicBool>,
}

/// Who else keeps the kernel's chunks.
#[derive(Clone)]
pub struct Peers {
    /// Of each of these sets a majority has to have a change, this host included. More than one while a replica is being replaced.
    pub quorums: Vec<Vec<NodeName>>,
    pub priority: FetchPriority,
}

/// How soon this host is to have what the others have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FetchPriority {
    /// When there is time: the executor sends it anyway.
    Background,
    /// At once: this replica is to be a member as soon as it has all.
    Awaited,
}

impl Peers {
    fn all(&self) -> Vec<NodeName> {
        let all: BTreeSet<&NodeName> = self.quorums.iter().flatten().collect();
        all.into_iter().cloned().collect()
    }
}

/// A change, as far as it is captured.
#[derive(Default)]
struct Progress {
    chunks: Vec<BlobId>,
    holds: Vec<Hold>,
    bytes: u64,
    /// The most that was said to be done: the sizes of chunks are taken for equal, and a small one more must not take anything back.
    done: u64,
    /// The next chunk belongs to another change.
    is_complete: bool,
}

impl Chunks {
    pub fn new(objects: Objects, peers: Peers, within: Duration) -> Self {
        Self {
            objects,
            peers: Arc::new(RwLock::new(peers)),
            within,
            limit: None,
            progress: Arc::default(),
            settling: Arc::default(),
            holder: Holder::Writer,
            user: None,
            ledger: Arc::default(),
            wanted: Arc::default(),
            holds_back: Arc::default(),
        }
    }

    /// Refuses a change that alone is beyond its owner's limit as it comes, before it fills the disks of all users.
    #[must_use]
    pub fn limited(&self, limit: Option<Limit>) -> Self {
        Self { limit, ..self.clone() }
    }

    /// For so many bytes that a cell sends while it runs. They can be sent again later, so a full disk or a missing majority is not waited for
    /// as long as at a cell's end.
    #[must_use]
    pub fn for_running_cell(&self, bytes: u64) -> Self {
        let within = RUNNING_WITHIN + Duration::from_secs(bytes / SLOW_BYTES_PER_S);
        Self {
            within: within.min(self.within),
            ..self.clone()
        }
    }

    /// The control state moved replicas.
    pub fn set_peers(&self, peers: Peers) {
        *self.peers.write() = peers;
    }

    /// While this is true, captured chunks go to the peers only when their change is settled.
    pub fn hold_back(&self, holds_back: bool) {
        self.holds_back.store(holds_back, Ordering::Relaxed);
    }

    /// Stores a chunk of a change that is being captured and starts sending it to the peers. `waits` is told what stands in the
    /// way as often as it is tried again.
    pub async fn take_in(&self, id: BlobId, raw: Bytes, waits: impl Fn(Refusal)) -> Result<(), Refusal> {
        let hold = self.objects.hold(&[id]);
        self.ingest(id, raw, waits).await?;
        self.progress.lock().holds.push(hold);
        Ok(())
    }

    async fn ingest(&self, id: BlobId, raw: Bytes, waits: impl Fn(Refusal)) -> Result<(), Refusal> {
        let bytes = raw.len() as u64;
        let total = {
            let mut progress = self.progress.lock();
            if progress.is_complete {
                *progress = Progress::default();
            }
            progress.bytes + bytes
        };
        if let Some(limit) = self.limit.as_ref().filter(|limit| total > limit.most) {
            return Err(ErrorCode::LimitReached.refusal(format!("this would be at least {}", limit.share(total))));
        }
        let (deadline, mut refused) = (Instant::now() + self.within, None);
        loop {
            let peers = match self.holds_back.load(Ordering::Relaxed) {
                true => Vec::new(),
                false => self.peers.read().all(),
            };
            let ingesting = self.objects.node.ingest(id, raw.clone(), &peers, self.user);
            match patiently(ingesting, deadline, &waits).await? {
                Ok(()) => break,
                Err(error @ Error::NoSpace { .. }) if Instant::now() < deadline => {
                    pause(&mut refused, deadline, &error, &waits).await
                }
                Err(error) => return Err(failure(&error)),
            }
        }
        let mut progress = self.progress.lock();
        progress.chunks.push(id);
        progress.bytes += bytes;
        Ok(())
    }

    /// Returns once a majority of the replicas' hosts, this one included, has every chunk.
    pub async fn settle(&self, ids: &[BlobId], bytes: u64, waits: impl Fn(Refusal)) -> Result<(), Refusal> {
        self.settle_for(Holder::Writer, ids, bytes, waits).await
    }

    async fn settle_for(
        &self,
        holder: Holder,
        ids: &[BlobId],
        bytes: u64,
        waits: impl Fn(Refusal),
    ) -> Result<(), Refusal> {
        let _hold = self.objects.node.hold(holder, ids);
        let (settling, whole) = {
            let mut capture = self.progress.lock();
            let is_later = self.holds_back.load(Ordering::Relaxed) && !capture.is_complete;
            let captured = if is_later {
                Progress::default()
            } else {
                std::mem::take(&mut *capture)
            };
            let chunks = ids.to_vec();
            let settling = Arc::new(Mutex::new(Progress {
                chunks,
                bytes,
                ..captured
            }));
            *self.settling.lock() = Arc::downgrade(&settling);
            // `bytes` also counts the unchanged chunks of the changed groups.
            (settling, captured.bytes)
        };
        let settled = self.settle_batches(ids, whole, waits).await;
        drop(settling);
        settled
    }

    async fn settle_batches(&self, ids: &[BlobId], whole: u64, waits: impl Fn(Refusal)) -> Result<(), Refusal> {
        let deadline = Instant::now() + self.within;
        for batch in ids.chunks(BATCH) {
            let mut refused = None;
            loop {
                let peers = self.peers.read().clone();
                let left = deadline.saturating_duration_since(Instant::now());
                let settling = self.settle_on(batch, whole, &peers, left.max(ATTEMPT));
                let error = match settling.await {
                    Ok(()) => break,
                    Err(error @ (Error::NoSpace { .. } | Error::NotEnough { .. })) if Instant::now() < deadline => {
                        error
                    }
                    Err(error) => return Err(failure(&error)),
                };
                pause(&mut refused, deadline, &error, &waits).await;
            }
        }
        Ok(())
    }

    async fn settle_on(&self, ids: &[BlobId], whole: u64, peers: &Peers, within: Duration) -> Result<(), Error> {
        for peers in &peers.quorums {
            self.objects
                .node
                .settle_part(ids, whole, peers, majority(peers), within, self.user)
                .await?;
        }
        Ok(())
    }

    /// How far the change at hand has come, while there is one with chunks.
    pub fn progress(&self) -> Option<Replicating> {
        let settling = self.settling.lock().upgrade();
        let mut progress = settling.as_ref().unwrap_or(&self.progress).lock();
        let total = progress.bytes;
        if total == 0 {
            return None;
        }
        let peers = self.peers.read();
        let on = |peers: &Vec<NodeName>| self.objects.settled(&progress.chunks, peers, majority(peers)) as u64;
        let settled = peers.quorums.iter().map(on).min().unwrap_or_default();
        // As good as all chunks are of one size.
        let done = total.saturating_mul(settled) / (progress.chunks.len() as u64).max(1);
        progress.done = progress.done.max(done).min(total);
        Some(Replicating {
            done: progress.done,
            total,
        })
    }

    /// The change that was being captured will not be settled.
    pub fn forget_progress(&self) {
        *self.progress.lock() = Progress::default();
    }

    /// Brings chunks here from the hosts that have them.
    pub async fn fetch(&self, ids: &[BlobId]) -> Result<(), FetchFailure> {
        match self.fetch_within(ids, FETCH_WITHIN).await {
            Ok(()) => Ok(()),
            Err(error @ Error::NotFound(_)) => Err(FetchFailure::Nowhere(failure(&error).to_string())),
            Err(error) => {
                tracing::info!(%error, "objects not fetched yet");
                Err(FetchFailure::Later)
            }
        }
    }

    /// Those groups whose chunks are all here, after waiting for the others for a while, and those that lack some.
    pub async fn local(&self, groups: Vec<Group>, patience: Duration) -> (Vec<Group>, Vec<Group>) {
        let foundations = groups.iter().filter(|group| group.rank < FIRST_DEFERRABLE_RANK);
        let foundations = self.objects.missing(foundations.flat_map(Group::chunks));
        let all = self.objects.missing(groups.iter().flat_map(Group::chunks));
        // Classes and modules first and in any case: variables cannot be rebuilt without them.
        for (missing, patience) in [(foundations, FETCH_WITHIN), (all, patience)] {
            if !missing.is_empty()
                && !patience.is_zero()
                && let Err(error) = self.fetch_within(&missing, patience).await
            {
                tracing::info!(%error, "objects of a change are not here yet");
            }
        }
        groups
            .into_iter()
            .partition(|group| self.objects.missing(group.chunks()).is_empty())
    }

    /// A chunk of this host; fetched anew when the copy here turns out damaged.
    pub async fn read(&self, id: BlobId) -> Result<Bytes, Error> {
        match self.objects.node.read(id).await {
            Err(Error::NotFound(_) | Error::Corrupt(_)) => {
                self.fetch_within(&[id], FETCH_WITHIN).await?;
                self.objects.node.read(id).await
            }
            read => read,
        }
    }

    /// Brings chunks here in the background, and gives up after ten minutes. Returns at once. Replicas use [`Self::pull_once`], because a
    /// move must know whether the chunks have come.
    pub fn pull(&self, ids: Vec<BlobId>) {
        self.wanted.lock().extend(&ids);
        let chunks = self.clone();
        spawn(async move {
            let mut missing = ids.clone();
            for failures in 0..PULLS {
                missing = chunks.pull_once(&missing, failures).await;
                if missing.is_empty() {
                    break;
                }
            }
            let mut wanted = chunks.wanted.lock();
            for id in &ids {
                wanted.remove(id);
            }
        });
    }

    /// How many of those are yet to come.
    pub fn lacking(&self) -> u64 {
        self.objects.missing(self.wanted.lock().iter()).len() as u64
    }

    /// Makes one attempt to bring chunks here, when there is time: the later, the more attempts have failed before. Returns those that are
    /// still missing, except for chunks that no host has.
    pub async fn pull_once(&self, ids: &[BlobId], failures: u32) -> Vec<BlobId> {
        let released = self.ledger.lock().released;
        let first = match self.peers.read().priority {
            FetchPriority::Background => PULL_AFTER,
            FetchPriority::Awaited => PULL_SOON,
        };
        tokio::time::sleep(
            BackOff {
                first,
                max: PULL_LATEST,
            }
            .pause(failures),
        )
        .await;
        let mut nowhere = BTreeSet::new();
        self.credit(ids);
        for batch in self.objects.missing(ids).chunks(BATCH) {
            let mut batch = batch.to_vec();
            while let Err(error) = self.fetch_within(&batch, FETCH_WITHIN).await {
                tracing::debug!(%error, "objects not pulled yet");
                match error {
                    // Many of the chunks may have been replaced since the attempt began. The next one asks only for the others.
                    Error::NotFound(_) if self.ledger.lock().released != released => return self.objects.missing(ids),
                    Error::NotFound(id) if nowhere.insert(id) => batch.retain(|other| *other != id),
                    _ => break,
                }
            }
        }
        self.objects.missing(ids.iter().filter(|id| !nowhere.contains(id)))
    }

    async fn fetch_within(&self, ids: &[BlobId], within: Duration) -> Result<(), Error> {
        let peers = self.peers.read().all();
        let fetched = self.objects.node.fetch(ids, &peers, within, |_bytes| ()).await;
        self.credit(ids);
        fetched
    }

    /// The session's user need not send these chunks of the session here again.
    fn credit(&self, ids: &[BlobId]) {
        if let Some(user) = self.user {
            self.objects.node.store.credit(ids, user);
        }
    }
}

/// Waits before the next attempt. `refused` is the time of the first refusal.
async fn pause(refused: &mut Option<Instant>, deadline: Instant, error: &Error, waits: impl Fn(Refusal)) {
    // The next attempt may be the last, and the user is to hear of the wait before it fails.
    let has_time = Instant::now() + SWEEP_TAKES + ATTEMPT < deadline;
    if refused.get_or_insert_with(Instant::now).elapsed() < SWEEP_TAKES && has_time {
        return tokio::time::sleep(RETRY_SOON).await;
    }
    waits(failure(error));
    tokio::time::sleep(RETRY).await;
}

/// Waits for a write until the deadline, and tells `waits` again and again that it takes long. Otherwise the replica would take the
/// silence for a fault of its Python process.
async fn patiently<T>(
    write: impl Future<Output = T>,
    deadline: Instant,
    waits: impl Fn(Refusal),
) -> Result<T, Refusal> {
    tokio::pin!(write);
    loop {
        if let Ok(done) = tokio::time::timeout(STALLED, &mut write).await {
            return Ok(done);
        }
        let stalled = ErrorCode::ChunkLate.refusal("a write to this host's disk has not ended yet");
        if Instant::now() >= deadline {
            return Err(stalled);
        }
        waits(stalled);
    }
}

/// Of n replicas a majority is n / 2 + 1, this host included: n / 2 others, where n = peers + 1.
fn majority(peers: &[NodeName]) -> usize {
    peers.len().div_ceil(2)
}

fn failure(error: &Error) -> Refusal {
    error.refusal()
}
