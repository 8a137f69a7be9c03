//! What a node does with chunks. The mesh stays outside, so that a test can have several nodes in one process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_supervision::{ChildSpec, spawn_scoped};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::background_pool::BackgroundPool;
use crate::cold::Cold;
use crate::collection::Census;
use crate::dial::Dialer;
use crate::encoding::{Encoded, Encoding};
use crate::fetch::Fetching;
use crate::fetch_plan::{FetchPlan, Source};
use crate::handle::{MAX_CHUNK, blocking};
use crate::holds::{Held, Hold, Holder, Holds};
use crate::push::{EXPRESS_BYTES, Pushes};
use crate::push_queue::Rank;
use crate::receive::PIECE;
use crate::settle::{Settling, level_for};
use crate::store::{Flusher, Level, Store};
use crate::user::User;
use crate::{BlobId, Durability, Error, Options, Stats};

/// Most `fetch` calls at once; others wait. Each call has a connection and a thread for each peer.
const MAX_FETCHES: usize = 8;

pub(crate) struct Node {
    pub(crate) store: Arc<Store>,
    pub(crate) holds: Arc<Mutex<Holds>>,
    pool: BackgroundPool,
    pushes: Arc<Pushes>,
    dialer: Dialer,
    sync: Durability,
    cold: Option<Arc<Cold>>,
    fetches: Semaphore,
    fetched_bytes: Arc<AtomicU64>,
}

impl Node {
    pub(crate) fn new(store: Arc<Store>, dialer: Dialer, options: &Options) -> Result<Self, Error> {
        let no_thread = |source| Error::Storage {
            what: "start a thread",
            source: Arc::new(source),
        };
        Ok(Self {
            cold: options.s3.as_ref().map(Cold::new).transpose()?,
            holds: Arc::default(),
            pool: BackgroundPool::start().map_err(no_thread)?,
            pushes: Pushes::new(Arc::clone(&store), Arc::clone(&dialer)),
            store,
            dialer,
            sync: options.sync,
            fetches: Semaphore::new(MAX_FETCHES),
            fetched_bytes: Arc::default(),
        })
    }

    /// The loops without which no chunk reaches a peer, the disk or the cold store.
    pub(crate) fn loops(&self) -> Vec<ChildSpec> {
        let (pushes, store) = (Arc::clone(&self.pushes), Arc::clone(&self.store));
        let mut loops = vec![
            ChildSpec::task("objects-flush", move || Flusher::run(Arc::clone(&store))),
            ChildSpec::task("objects-push", move || Arc::clone(&pushes).run()),
        ];
        if let Some(cold) = self.cold.clone() {
            let store = Arc::clone(&self.store);
            loops.push(ChildSpec::task("objects-cold", move || {
                Arc::clone(&cold).copy_all(Arc::clone(&store))
            }));
        }
        loops
    }

    pub(crate) fn hold(&self, holder: Holder, ids: &[BlobId]) -> Hold {
        Hold::new(&self.holds, holder, ids)
    }

    pub(crate) async fn ingest(
        &self,
        id: BlobId,
        raw: Bytes,
        peers: &[NodeName],
        user: Option<User>,
    ) -> Result<(), Error> {
        let (first, len) = (self.first(peers), raw.len() as u64);
        if len > MAX_CHUNK {
            return Err(Error::TooLarge { len, limit: MAX_CHUNK });
        }
        if user.is_some() {
            // An earlier acknowledgement may be that of another user's copy.
            self.pushes.forget(&id);
        }
        if self.store.touch_for(&id, user, Instant::now()).is_some() {
            // The name alone must not give a caller the stored bytes.
            let verify = move || (BlobId::of(&raw) == id).then_some(()).ok_or(Error::Corrupt(id));
            self.work(len, verify).await?;
            self.push(id, self.store.len(&id).unwrap_or(0), peers, &first, user);
            return Ok(());
        }
        let content = raw.clone();
        let encoded = self.work(len, move || Ok(Encoded::of(content))).await?;
        let storing = self.pushes.write_buffer.enter(id, encoded.clone(), first.clone()).await;
        // Peers verify the chunk, so it can be sent while it is verified here.
        self.push(id, encoded.bytes.len() as u64, peers, &first, user);
        let store = Arc::clone(&self.store);
        let keep = move || verify_and_keep(&store, id, &raw, &encoded, user);
        let stored = self.work(len, keep).await;
        drop(storing);
        self.pushes.changed.send_modify(|count| *count += 1);
        if stored.is_ok() {
            self.cold.iter().for_each(|cold| cold.want(id));
        }
        stored
    }

    /// Runs work on so many bytes. Work on small chunks does not wait for work on large ones.
    async fn work<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        if bytes > EXPRESS_BYTES {
            self.pool.run(work).await
        } else {
            blocking(work).await
        }
    }

    fn push(&self, id: BlobId, bytes: u64, peers: &[NodeName], first: &BTreeSet<NodeName>, user: Option<User>) {
        for name in peers {
            let rank = if first.contains(name) {
                Rank::FIRST
            } else {
                Rank::FOLLOW
            };
            let peer = self.pushes.peer(name);
            self.pushes.want(&peer, id, bytes, rank, Level::Stored, user);
        }
    }

    /// The peers that make a majority with this node, as a settlement will need them: peers that can be reached come first, then the order
    /// given.
    fn first(&self, peers: &[NodeName]) -> BTreeSet<NodeName> {
        let (up, down): (Vec<&NodeName>, Vec<&NodeName>) = peers.iter().partition(|peer| self.dialer.is_up(peer));
        let need = peers.len().div_ceil(2);
        up.into_iter().chain(down).take(need).cloned().collect()
    }

    pub(crate) async fn settle(
        &self,
        ids: &[BlobId],
        peers: &[NodeName],
        need: usize,
        within: Duration,
        user: Option<User>,
    ) -> Result<(), Error> {
        self.settle_part(ids, 0, peers, need, within, user).await
    }

    /// Settles some chunks of a change that has `whole` bytes. A small part of a large change waits for no disk.
    pub(crate) async fn settle_part(
        &self,
        ids: &[BlobId],
        whole: u64,
        peers: &[NodeName],
        need: usize,
        within: Duration,
        user: Option<User>,
    ) -> Result<(), Error> {
        if ids.is_empty() {
            return Ok(());
        }
        let level = |part: u64| level_for(self.sync, part.max(whole));
        let deadline = tokio::time::Instant::now() + within;
        let beginning = Settling::begin(&self.pushes, ids, peers, need, level, user);
        let settling = tokio::time::timeout_at(deadline, beginning)
            .await
            .unwrap_or(Err(Error::NotFound(ids[0])))?;
        match tokio::time::timeout_at(deadline, settling.run()).await {
            Ok(ended) => ended,
            Err(_elapsed) => Err(settling.complaint()),
        }
    }

    pub(crate) fn settled(&self, ids: &[BlobId], peers: &[NodeName], need: usize) -> usize {
        let peers: Vec<_> = peers.iter().map(|name| self.pushes.peer(name)).collect();
        let is_settled = |id: &&BlobId| peers.iter().filter(|peer| peer.held(id).is_some()).count() >= need;
        ids.iter().filter(is_settled).count()
    }

    pub(crate) async fn fetch(
        &self,
        ids: &[BlobId],
        peers: &[NodeName],
        within: Duration,
        progress: impl Fn(u64),
    ) -> Result<(), Error> {
        let now = Instant::now();
        let missing: Vec<BlobId> = ids
            .iter()
            .filter(|id| self.store.touch(id, now).is_none())
            .copied()
            .collect();
        let Some(first) = missing.first().copied() else {
            return Ok(());
        };
        let reserve = self.cold.iter().map(|_| Source::Reserve);
        let sources = (0..peers.len()).map(Source::Peer).chain(reserve);
        let fetching = Fetching::new(
            &self.store,
            &self.dialer,
            FetchPlan::new(missing, sources),
            &self.fetched_bytes,
        );
        let ended = CancellationToken::new();
        // The tasks end with this future, however it ends.
        let _ended = ended.clone().drop_guard();
        let work = async {
            let _turn = self.fetches.acquire().await.map_err(|_| Error::NotFound(first))?;
            let ask_cold = |cold| spawn_scoped(Arc::clone(&fetching).work_cold(cold));
            let _asking = self.cold.clone().map(ask_cold);
            fetching.run(peers, &ended, progress).await
        };
        let fetched = tokio::time::timeout(within, work).await;
        self.pushes.changed.send_modify(|count| *count += 1);
        fetched.unwrap_or_else(|_elapsed| Err(fetching.complaint()))
    }

    /// The chunks that a node has to keep when it sweeps now.
    pub(crate) fn held_at(&self, sweeper: &NodeName) -> Held {
        let before = self.holds.lock().held(Instant::now());
        let queued = self.pushes.expect_sweep(sweeper, &before.firm);
        // A settlement that began meanwhile may have counted an acknowledgement before it was forgotten.
        let mut held = self.holds.lock().held(Instant::now());
        held.firm.extend(before.firm.into_iter().chain(queued));
        held
    }

    /// Reads a chunk of this node, verified.
    pub(crate) async fn read(&self, id: BlobId) -> Result<Bytes, Error> {
        let store = Arc::clone(&self.store);
        blocking(move || {
            store.touch(&id, Instant::now());
            store.read(&id)
        })
        .await
    }

    /// Deletes all other chunks, and makes sure that the kept ones have a cold copy.
    pub(crate) async fn collect(&self, census: Census) -> Result<usize, Error> {
        let held = self.holds.lock().held(Instant::now());
        let retention = census.retention(held, &self.store.dependents.lock(), Instant::now());
        if let Some(cold) = &self.cold {
            let kept = retention.live.iter().filter(|id| self.store.contains(id));
            kept.for_each(|id| cold.want(*id));
        }
        let store = Arc::clone(&self.store);
        blocking(move || store.retain(&retention)).await
    }

    pub(crate) fn stats(&self) -> Stats {
        let (blobs, stored_bytes) = self.store.totals();
        Stats {
            blobs,
            stored_bytes,
            pushed_bytes: self.pushes.pushed_bytes.load(Ordering::Relaxed),
            fetched_bytes: self.fetched_bytes.load(Ordering::Relaxed),
            cold_blobs: self.cold.as_ref().map_or(0, |cold| cold.known()),
            in_flight_bytes: self.pushes.write_buffer.bytes(),
        }
    }
}

fn verify_and_keep(store: &Store, id: BlobId, raw: &Bytes, encoded: &Encoded, user: Option<User>) -> Result<(), Error> {
    match encoded.encoding {
        Encoding::Raw => {
            let mut arrival = store.arrive(id, Encoding::Raw, raw.len(), user)?;
            raw.chunks(PIECE).try_for_each(|piece| arrival.add(piece))?;
            arrival.finish(Instant::now())
        }
        Encoding::Zstd if BlobId::of(raw) == id => store.keep(id, encoded, user, Instant::now()),
        Encoding::Zstd => Err(Error::Corrupt(id)),
    }
}

#[cfg(test)]
mod tests;
