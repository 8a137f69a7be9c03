//! The handle through which other crates store and find chunks.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use nbos_mesh::{Mesh, NodeName, Peer};
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle};
use tokio::sync::watch;

use crate::acceptor::Acceptor;
use crate::actor::{Arguments, ObjectsActor};
use crate::collection::{Census, Sweep};
use crate::dial::Dial;
use crate::holds::{Hold, Holder};
use crate::node::Node;
use crate::store::Store;
use crate::wire::{PATH, Question};
use crate::{BlobId, Error, Options, Stats};

/// Largest chunk, 4 MiB. So much is sent when one element of an array changes, because the Python child cuts its buffers into chunks.
pub const MAX_CHUNK: u64 = 4 << 20;

/// The chunks of this node and the way to those of its peers. A cheap clone.
#[derive(Clone)]
pub struct Objects {
    pub(crate) node: Arc<Node>,
}

/// Nodes answer from memory.
const HELD_WITHIN: Duration = Duration::from_secs(2);

/// The silence of a node that relies on no chunk here spares nothing. A training makes garbage while a sweep waits for a node that hangs.
const BYSTANDER_WITHIN: Duration = Duration::from_millis(100);

fn children(arguments: Arguments, node: &Node, acceptor: Arc<Acceptor>) -> Vec<ChildSpec> {
    let mut children = node.loops();
    children.extend([
        ChildSpec::task("objects-port", move || Arc::clone(&acceptor).run()),
        ChildSpec::actor("objects", "objects", Restart::Permanent, || ObjectsActor, arguments),
    ]);
    children
}

impl Objects {
    /// Opens the store in a directory of its own. For as long as the supervisor runs, the store answers peers, pushes chunks to them
    /// and flushes its files.
    ///
    /// # Errors
    /// [`Error::Storage`], [`Error::Supervision`].
    pub async fn open_with(
        dir: &Path,
        options: &Options,
        mesh: &Mesh,
        supervisor: &SupervisorHandle,
    ) -> Result<Self, Error> {
        let path = dir.to_owned();
        let store = Arc::new(blocking(move || Store::open(&path, Instant::now())).await?);
        let port = |source| Error::Storage {
            what: "open its port",
            source: Arc::new(source),
        };
        let acceptor = Acceptor::open(mesh, options.port, Arc::clone(&store)).await;
        let acceptor = Arc::new(acceptor.map_err(port)?);
        let node = Arc::new(Node::new(store, Arc::new(mesh.clone()), options)?);
        let args = Arguments {
            node: Arc::downgrade(&node),
            mesh: mesh.clone(),
            port: acceptor.port().map_err(port)?,
        };
        for child in children(args, &node, acceptor) {
            let added = supervisor.add(child).await;
            added.map_err(|error| Error::Supervision(Arc::new(error)))?;
        }
        Ok(Self { node })
    }

    /// Stores a chunk under its name after verifying it, and starts pushing it to the peers at once.
    ///
    /// Returns when the chunk is stored here. Waits while more than 64 MiB are in flight to peers that take them. A few calls at once keep
    /// disk and network busy.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when the name is not that of the bytes; [`Error::NoSpace`] when nothing was kept because the disk is full, and
    /// the same call succeeds when there is room; [`Error::TooLarge`] above 4 MiB; [`Error::Storage`].
    pub async fn ingest(&self, id: BlobId, raw: Bytes, peers: &[NodeName]) -> Result<(), Error> {
        let _hold = self.hold(&[id]);
        self.node.ingest(id, raw, peers, None).await
    }

    /// Waits until every chunk is stored here and acknowledged by `need` of the peers. A peer is not sent a chunk that it has.
    ///
    /// # Errors
    /// [`Error::NotFound`] when a chunk is not stored here; [`Error::NoSpace`] when a disk is full, and the same call may succeed later;
    /// [`Error::NotEnough`] otherwise.
    pub async fn settle(&self, ids: &[BlobId], peers: &[NodeName], need: usize, within: Duration) -> Result<(), Error> {
        let _hold = self.hold(ids);
        self.node.settle(ids, peers, need, within, None).await
    }

    /// How many of the chunks have been acknowledged by at least `need` of the peers.
    pub fn settled(&self, ids: &[BlobId], peers: &[NodeName], need: usize) -> usize {
        self.node.settled(ids, peers, need)
    }

    /// Whether the chunk is stored on this node.
    pub fn contains(&self, id: &BlobId) -> bool {
        self.node.store.contains(id)
    }

    /// The chunks among `ids` that are not stored here, in the order given.
    pub fn missing<'a>(&self, ids: impl IntoIterator<Item = &'a BlobId>) -> Vec<BlobId> {
        ids.into_iter().filter(|id| !self.contains(id)).copied().collect()
    }

    /// Fetches the chunks that are not here, from several peers at once. Chunks that have arrived stay when the call fails, and the next
    /// call goes on from there.
    ///
    /// `progress` is called now and then with the bytes of content that have arrived during this call.
    ///
    /// # Errors
    /// [`Error::NotFound`] when no peer has a chunk; [`Error::Late`] when the time given is over; [`Error::NoSpace`] and [`Error::Storage`]
    /// when a chunk cannot be stored here.
    pub async fn fetch(
        &self,
        ids: &[BlobId],
        peers: &[NodeName],
        within: Duration,
        progress: impl Fn(u64) + Send + Sync,
    ) -> Result<(), Error> {
        let _hold = self.hold(ids);
        self.node.fetch(ids, peers, within, progress).await
    }

    /// Reads a chunk of this node, verified.
    ///
    /// # Errors
    /// [`Error::NotFound`] when the chunk is not here; [`Error::Corrupt`] when the copy was damaged. The damaged copy is deleted, so in
    /// both cases [`Objects::fetch`] brings a good one. [`Error::Storage`].
    pub async fn read(&self, id: BlobId) -> Result<Bytes, Error> {
        let _hold = self.hold(&[id]);
        self.node.read(id).await
    }

    /// What this node has stored and sent since it started.
    pub fn stats(&self) -> Stats {
        self.node.stats()
    }

    /// Deletes every chunk that is not in `keep` and that no call or peer has stored, sent, asked for or read for ten minutes. Returns how
    /// many chunks were deleted.
    ///
    /// # Errors
    /// [`Error::Storage`]; what was deleted until then stays deleted.
    pub async fn retain(&self, keep: &BTreeSet<BlobId>) -> Result<usize, Error> {
        let mut census = Census::new(None);
        census.count(keep.iter().copied());
        self.collect(census).await
    }

    /// Deletes the chunks that the census does not have, once they are old enough. Returns how many chunks were deleted.
    ///
    /// # Errors
    /// [`Error::Storage`]
    pub async fn collect(&self, census: Census) -> Result<usize, Error> {
        self.node.collect(census).await
    }

    /// Comes before chunks are ingested or settled for a log entry. The hold lasts for [`crate::SWEEP_GRACE`] after it is dropped.
    pub fn hold(&self, ids: &[BlobId]) -> Hold {
        self.node.hold(Holder::Writer, ids)
    }

    /// A hold that ends when it is dropped.
    pub fn hold_for_reading(&self, ids: &[BlobId]) -> Hold {
        self.node.hold(Holder::Reader, ids)
    }

    /// Tells the host that chunks have become garbage.
    pub fn collect_soon(&self) {
        self.node.store.want_sweep(Instant::now());
    }

    /// Returns when [`Self::collect_soon`] was called or room is short. The host's loop is the only caller.
    pub async fn sweep_wanted(&self) {
        self.node.store.sweep_wanted.notified().await;
    }

    /// Whether the last collection has left chunks that its census did not have.
    pub fn has_leftovers(&self) -> bool {
        self.node.store.has_leftovers.load(Ordering::Relaxed)
    }

    /// Whether the disk has less than 256 MiB left for chunks.
    pub fn is_short_of_room(&self) -> bool {
        self.node.store.is_short_of_room()
    }

    /// Changes whenever a chunk comes or a collection ends while room is short.
    pub fn shortages(&self) -> watch::Receiver<()> {
        self.node.store.shortages.subscribe()
    }

    /// Asks every node which chunks it holds. The caller looks at its logs after this. There is always a sweep: it spares the chunks that a
    /// node without an answer may rely on.
    pub async fn prepare_sweep(&self, mesh: &Mesh) -> Option<Sweep> {
        let now = Instant::now();
        let mut sweep = Sweep::begin(now, self.node.holds.lock().held(now));
        let peers: Vec<NodeName> = mesh.subscribe().borrow().keys().cloned().collect();
        let answers = peers
            .into_iter()
            .filter(|node| Dial::is_up(mesh, node))
            .map(|node| async move {
                let may_rely = self.node.store.dependents.lock().may_include(&node, now);
                let within = if may_rely { HELD_WITHIN } else { BYSTANDER_WITHIN };
                let (incarnation, held) = mesh.ask(&node, PATH, &Question::WhichHeld, within).await.ok()?;
                Some((Peer { node, incarnation }, held))
            });
        for (peer, held) in join_all(answers).await.into_iter().flatten() {
            sweep.spare(peer, held);
        }
        Some(sweep)
    }

    /// As [`Self::retain`], but chunks go as soon as no node holds them. Storing, sending, fetching or reading a chunk through this type
    /// holds it for [`crate::SWEEP_GRACE`].
    ///
    /// # Errors
    /// [`Error::Storage`]
    pub async fn sweep(&self, sweep: Sweep, keep: &BTreeSet<BlobId>) -> Result<usize, Error> {
        let mut census = Census::new(Some(sweep));
        census.count(keep.iter().copied());
        self.collect(census).await
    }
}

/// Runs work that blocks on the disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .expect("invariant: the store does not panic")
}
