//! How a node reads the index and has it changed.

use std::sync::Arc;
use std::time::Duration;

use nbos_consensus::service::{Client, Handler};
use nbos_mesh::{Mesh, NodeName, PeerState};
use nbos_supervision::{ChildSpec, ScopedTask, spawn_scoped};
use tokio::time::Instant;

use crate::index::{Put, Taken};
use crate::mark::Mark;
use crate::mirror::Mirror;
use crate::service::{Arguments, FilesRequest};

/// A cell's end waits so long for the control nodes; an election takes a second.
const PUT_WITHIN: Duration = Duration::from_secs(10);

/// Cheap to clone. On a control node, [`crate::Machine`] keeps its copy of the index; another node follows the control nodes.
#[derive(Clone)]
pub struct IndexClient {
    client: Client,
    pub(crate) mirror: Arc<Mirror>,
    _follower: Option<Arc<ScopedTask>>,
}

impl IndexClient {
    /// Follows the control nodes without a supervisor, until the last clone is dropped.
    pub fn new(mesh: Mesh, control: Vec<NodeName>) -> Self {
        let (index, follower) = Self::supervised(mesh, control);
        let _follower = follower.map(|_| Arc::new(spawn_scoped(index.clone().follow())));
        Self { _follower, ..index }
    }

    /// Gives the loop that follows the control nodes too, for the node's supervisor; a control node needs none.
    pub fn supervised(mesh: Mesh, control: Vec<NodeName>) -> (Self, Option<ChildSpec>) {
        let follows = !control.contains(mesh.local());
        let index = Self {
            client: Client::new(mesh, Arguments::PATH, control),
            mirror: Arc::default(),
            _follower: None,
        };
        let follower = follows.then(|| ChildSpec::task_with("files-view", index.clone(), Self::follow));
        (index, follower)
    }

    /// Has the control nodes take changes in. An error says why none of them could.
    pub(crate) async fn put(&self, put: Put) -> Result<Taken, String> {
        let deadline = Instant::now() + PUT_WITHIN;
        self.client.ask_until(&FilesRequest::Put(put), deadline).await
    }

    pub(crate) fn hears_majority(&self) -> bool {
        let (mesh, nodes) = (self.client.mesh(), self.client.nodes());
        let is_up = |node: &&NodeName| *node == mesh.local() || matches!(mesh.peer_state(node), PeerState::Up { .. });
        2 * nodes.iter().filter(is_up).count() > nodes.len()
    }

    /// A version that has all changes that were acknowledged before the call.
    pub(crate) async fn version(&self) -> Result<u64, String> {
        self.client
            .ask_until(&FilesRequest::Version, Instant::now() + PUT_WITHIN)
            .await
    }

    /// The same from control nodes of any release, which answer an empty change with their version.
    pub(crate) async fn version_by_writing(&self) -> Result<u64, String> {
        let nothing = Put {
            id: uuid::Uuid::new_v4().as_u64_pair().0,
            mark: Mark::default(),
            changes: Vec::new(),
        };
        Ok(self.put(nothing).await?.version)
    }

    async fn follow(self) {
        let version = || self.mirror.read().version();
        let learn = |news| {
            let before = version();
            self.mirror.change(|index| index.learn(news));
            version() != before
        };
        self.client
            .follow(|| FilesRequest::Watch { version: version() }, learn)
            .await;
    }
}
