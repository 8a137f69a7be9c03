//! Which chunks peers are to get, and which they have: the state that calls and connections share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use nbos_mesh::NodeName;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::dial::Dialer;
use crate::outcomes::Outcomes;
use crate::push_queue::{Followers, Nonsense, Outcome, PushQueue, Rank};
use crate::store::{Level, Store};
use crate::user::User;
use crate::write_buffer::WriteBuffer;
use crate::{BlobId, Error, background_pool, push_connection};

/// Chunks up to this size have a connection and threads of their own, so that they never wait behind full ones.
pub(crate) const EXPRESS_BYTES: u64 = 256 << 10;
/// Background chunks are sent when no call has waited for a chunk for this long, which is longer than the gaps in a stream of chunks.
const QUIET: Duration = Duration::from_millis(50);
/// However busy the node is, one background chunk is sent in this time.
const FOLLOW_EVERY: Duration = Duration::from_millis(200);

pub(crate) struct Pushes {
    pub(crate) store: Arc<Store>,
    pub(crate) write_buffer: WriteBuffer,
    pub(crate) dialer: Dialer,
    /// Counts every change: acknowledgements, refusals, chunks stored here.
    pub(crate) changed: watch::Sender<u64>,
    pub(crate) pushed_bytes: AtomicU64,
    peers: Mutex<BTreeMap<NodeName, Arc<Peer>>>,
    pace: Mutex<Pace>,
    new_peer: Notify,
}

#[derive(Debug)]
struct Pace {
    last_urgent: Instant,
    last_follower: Instant,
}

pub(crate) struct Peer {
    pub(crate) name: NodeName,
    express: Arc<PushConnection>,
    bulk: Arc<PushConnection>,
    outcomes: Mutex<Outcomes>,
    /// Why the last connection to the peer failed, for people.
    pub(crate) failure: Mutex<Option<String>>,
}

/// The chunks that one connection to a peer carries.
#[derive(Default)]
pub(crate) struct PushConnection {
    queue: Mutex<PushQueue>,
    /// Wakes the connection when there may be a chunk to push.
    pub(crate) work: Notify,
    /// Held by the loop that serves the connection, so that a restarted one waits for the one before.
    pub(crate) turn: tokio::sync::Mutex<()>,
}

impl Pushes {
    pub(crate) fn new(store: Arc<Store>, dialer: Dialer) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            store,
            write_buffer: WriteBuffer::default(),
            dialer,
            changed: watch::Sender::default(),
            pushed_bytes: AtomicU64::new(0),
            peers: Mutex::default(),
            pace: Mutex::new(Pace {
                last_urgent: now,
                last_follower: now,
            }),
            new_peer: Notify::new(),
        })
    }

    /// A peer's state. The connections to the peer are made when there is a chunk to push.
    pub(crate) fn peer(&self, name: &NodeName) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        if let Some(peer) = peers.get(name) {
            return Arc::clone(peer);
        }
        let peer = Arc::new(Peer {
            name: name.clone(),
            express: Arc::default(),
            bulk: Arc::default(),
            outcomes: Mutex::default(),
            failure: Mutex::default(),
        });
        peers.insert(name.clone(), Arc::clone(&peer));
        self.new_peer.notify_one();
        peer
    }

    /// Serves the connections to all peers until this future is dropped. A panic in one of them is a panic of this future.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut connections, mut served) = (JoinSet::new(), BTreeSet::new());
        loop {
            for peer in self
                .peers
                .lock()
                .values()
                .filter(|peer| served.insert(peer.name.clone()))
            {
                connections.spawn(push_connection::run(
                    Arc::clone(&self),
                    Arc::clone(peer),
                    Arc::clone(&peer.express),
                ));
                connections.spawn(Arc::clone(&self).run_bulk(Arc::clone(peer)));
            }
            tokio::select! {
                () = self.new_peer.notified() => {}
                Some(Err(failure)) = connections.join_next() => if let Ok(panic) = failure.try_into_panic() {
                    std::panic::resume_unwind(panic);
                }
            }
        }
    }

    async fn run_bulk(self: Arc<Self>, peer: Arc<Peer>) {
        let pushing = || push_connection::run(Arc::clone(&self), Arc::clone(&peer), Arc::clone(&peer.bulk));
        let ended = CancellationToken::new();
        let _ends = ended.clone().drop_guard();
        match background_pool::run("objects-push", ended.run_until_cancelled_owned(pushing()).map(drop)) {
            Ok(end) => end.await.expect("the thread that pushes chunks lives"),
            Err(error) => {
                tracing::warn!(peer = %peer.name, %error, "chunks are pushed without a thread of their own");
                pushing().await;
            }
        }
    }

    /// Forgets the acknowledgements that a sweep of this peer may make untrue. Returns the chunks whose acknowledgements may still come:
    /// the sweep has to spare them, like those that are `held`.
    pub(crate) fn expect_sweep(&self, name: &NodeName, held: &BTreeSet<BlobId>) -> Vec<BlobId> {
        let Some(peer) = self.peers.lock().get(name).cloned() else {
            return Vec::new();
        };
        let mut outcomes = peer.outcomes.lock();
        outcomes.expect_sweep(held);
        let mut queued = Vec::new();
        for connection in [&peer.express, &peer.bulk] {
            queued.extend(connection.queue.lock().chunks());
        }
        queued
    }

    /// Forgets what all peers have said of a chunk.
    pub(crate) fn forget(&self, id: &BlobId) {
        let peers: Vec<Arc<Peer>> = self.peers.lock().values().cloned().collect();
        peers.iter().for_each(|peer| peer.outcomes.lock().forget(id));
    }

    /// Queues a chunk for the peer.
    pub(crate) fn want(&self, peer: &Peer, id: BlobId, bytes: u64, rank: Rank, level: Level, user: Option<User>) {
        let connection = peer.connection(bytes);
        let wanted = self.with(connection, |queue| {
            let wanted = queue.want(id, bytes, rank, level, Instant::now());
            user.into_iter().for_each(|user| queue.set_user(&id, user));
            wanted
        });
        match wanted {
            Ok(()) => connection.work.notify_one(),
            Err(outcome) => self.news(peer, vec![(id, outcome)]),
        }
    }

    /// Notes that no call waits for this peer to have the chunk any more.
    pub(crate) fn demote(&self, peer: &Peer, id: &BlobId, bytes: u64) {
        self.with(peer.connection(bytes), |queue| queue.demote(id));
    }

    /// Changes a queue, and updates the number of chunks that calls wait for.
    pub(crate) fn with<T>(&self, connection: &PushConnection, work: impl FnOnce(&mut PushQueue) -> T) -> T {
        let mut queue = connection.queue.lock();
        let before = queue.urgent();
        let result = work(&mut queue);
        let after = queue.urgent();
        // The sum is changed under the lock, so that it never goes below zero.
        if after > before {
            self.store.awaited.fetch_add(after - before, Ordering::SeqCst);
        } else {
            self.store.awaited.fetch_sub(before - after, Ordering::SeqCst);
        }
        result
    }

    /// Gives the queue an answer of the peer. A sweep finds the answer's chunks either in the queue or among the outcomes.
    pub(crate) fn answered(
        &self,
        peer: &Peer,
        connection: &PushConnection,
        take: impl FnOnce(&mut PushQueue) -> Result<Vec<(BlobId, Outcome)>, Nonsense>,
    ) -> Result<(), Nonsense> {
        let outcomes = peer.outcomes.lock();
        self.note(peer, outcomes, self.with(connection, take)?);
        Ok(())
    }

    /// Notes why chunks do not reach the peer.
    pub(crate) fn news(&self, peer: &Peer, news: Vec<(BlobId, Outcome)>) {
        self.note(peer, peer.outcomes.lock(), news);
    }

    fn note(&self, peer: &Peer, mut outcomes: MutexGuard<'_, Outcomes>, news: Vec<(BlobId, Outcome)>) {
        if news.is_empty() {
            return;
        }
        for (id, _) in &news {
            self.write_buffer.release(id, &peer.name);
        }
        outcomes.note(news, Instant::now());
        drop(outcomes);
        self.changed.send_modify(|count| *count += 1);
    }

    /// Whether chunks may be sent now for which no call waits.
    pub(crate) fn followers(&self) -> Followers {
        let now = Instant::now();
        let mut pace = self.pace.lock();
        if self.store.awaited.load(Ordering::SeqCst) > 0 {
            pace.last_urgent = now;
        }
        let go = now.saturating_duration_since(pace.last_urgent) >= QUIET
            || now.saturating_duration_since(pace.last_follower) >= FOLLOW_EVERY;
        if go { Followers::Go } else { Followers::Wait }
    }

    /// Notes that a background chunk was sent.
    pub(crate) fn followed(&self) {
        self.pace.lock().last_follower = Instant::now();
    }

    /// Verifies this node's copy after a peer found its bytes wrong. A damaged copy is discarded.
    pub(crate) async fn suspect(&self, id: BlobId) -> Result<(), Error> {
        let store = Arc::clone(&self.store);
        crate::handle::blocking(move || store.read(&id).map(drop)).await
    }
}

impl Peer {
    /// How safe the chunk is at the peer, if the peer said so recently.
    pub(crate) fn held(&self, id: &BlobId) -> Option<Level> {
        self.outcomes.lock().held(id, Instant::now())
    }

    /// Why the peer did not take the chunk, if it said so after `after`.
    pub(crate) fn refused(&self, id: &BlobId, after: Instant) -> Option<Outcome> {
        self.outcomes.lock().refused(id, after)
    }

    /// Forgets what the peer said. The peer has started anew, and may not have what it had.
    pub(crate) fn forget(&self) {
        *self.outcomes.lock() = Outcomes::default();
    }

    fn connection(&self, bytes: u64) -> &PushConnection {
        if bytes <= EXPRESS_BYTES {
            &self.express
        } else {
            &self.bulk
        }
    }
}
