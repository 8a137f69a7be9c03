//! The handle through which other crates store and find chunks.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use nbos_mesh::{Mesh, NodeName};
use nbos_supervision::{ChildSpec, Restart, SupervisorHandle};

use crate::acceptor::Acceptor;
use crate::actor::{Arguments, ObjectsActor};
use crate::collection::{Census, Sweep};
use crate::holds::Hold;
use crate::node::Node;
use crate::store::Store;
use crate::wire::{PATH, Question};
use crate::{BlobId, Error, Options, Stats};

/// Largest chunk, 4 MiB. So much is sent when one element of an array changes, because the Python child cuts its buffers into chunks.
pub const MAX_CHUNK: u64 = 4 << 20;

/// The chunks of this node and the way to those of its peers. A cheap clone.
#[derive(Clone)]
pub struct Objects {
    node: Arc<Node>,
    /// When the store was opened, unless it was empty.
    found_chunks_at: Option<Instant>,
}

/// Nodes answer from memory.
const HELD_WITHIN: Duration = Duration::from_secs(2);

fn children(arguments: Arguments, node: &Node, acceptor: Arc<Acceptor>) -> Vec<ChildSpec> {
    let mut children = node.loops();
    children.extend([
        ChildSpec::task("objects-port", move || Arc::clone(&acceptor).run()),
        ChildSpec::actor("objects", "objects", Restart::Permanent, || ObjectsActor, arguments),
    ]);
    children
}

impl Objects {
    /// Opens the store with the default options, see [`Objects::open_with`].
    ///
    /// # Errors
    /// [`Error::Storage`], [`Error::Supervision`].
    pub async fn open(dir: &Path, mesh: &Mesh, supervisor: &SupervisorHandle) -> Result<Self, Error> {
        Self::open_with(dir, &Options::default(), mesh, supervisor).await
    }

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
        let found_chunks_at = (store.totals().0 > 0).then(Instant::now);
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
        Ok(Self { node, found_chunks_at })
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
        let len = raw.len() as u64;
        if len > MAX_CHUNK {
            return Err(Error::TooLarge { len, limit: MAX_CHUNK });
        }
        self.node.ingest(id, raw, peers).await
    }

    /// Waits until every chunk is stored here and acknowledged by `need` of the peers. A peer is not sent a chunk that it has.
    ///
    /// # Errors
    /// [`Error::NotFound`] when a chunk is not stored here; [`Error::NoSpace`] when a disk is full, and the same call may succeed later;
    /// [`Error::NotEnough`] otherwise.
    pub async fn settle(&self, ids: &[BlobId], peers: &[NodeName], need: usize, within: Duration) -> Result<(), Error> {
        self.node.settle(ids, peers, need, within).await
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
        self.node.fetch(ids, peers, within, progress).await
    }

    /// Reads a chunk of this node, verified.
    ///
    /// # Errors
    /// [`Error::NotFound`] when the chunk is not here; [`Error::Corrupt`] when the copy was damaged. The damaged copy is deleted, so in
    /// both cases [`Objects::fetch`] brings a good one. [`Error::Storage`].
    pub async fn read(&self, id: BlobId) -> Result<Bytes, Error> {
        let store = Arc::clone(&self.node.store);
        blocking(move || {
            store.touch(&id, Instant::now());
            store.read(&id)
        })
        .await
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

    /// Comes before chunks are ingested or settled for a log entry.
    pub fn hold(&self, ids: &[BlobId]) -> Hold {
        Hold::new(&self.node.holds, ids)
    }

    /// Asks every node which chunks it holds; none when one does not answer, or this one has just started. The caller looks at its logs after this.
    pub async fn prepare_sweep(&self, mesh: &Mesh) -> Option<Sweep> {
        let mut sweep = Sweep::begin(Instant::now(), self.found_chunks_at)?;
        sweep.spare(self.node.holds.lock().held(Instant::now()));
        let peers: Vec<NodeName> = mesh.subscribe().borrow().keys().cloned().collect();
        for peer in &peers {
            match mesh
                .ask::<_, Vec<BlobId>>(peer, PATH, &Question::WhichHeld, HELD_WITHIN)
                .await
            {
                Ok(there) => sweep.spare(there),
                // That node stores no chunks.
                Err(nbos_mesh::Error::NoSuchPath { .. }) => {}
                Err(_) => return None,
            }
        }
        Some(sweep)
    }

    /// As [`Self::retain`], after [`crate::SWEEP_GRACE`] instead of ten minutes.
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
