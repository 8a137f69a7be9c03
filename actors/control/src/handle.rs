//! How the rest of a node reads the control state and asks for changes.

use std::sync::Arc;
use std::time::Duration;

use nbos_consensus::service::Client;
use nbos_consensus::{Group, Status};
use nbos_mesh::{Mesh, NodeName};
use nbos_supervision::ChildSpec;
use tokio::sync::watch;

use crate::request::{CONTROL_PATH, ControlRequest};
use crate::state::ControlState;
use crate::view::{Extent, Received};

/// Cheap clone. Reads are local and at most a heartbeat old; writes go to the control group's leader, wherever it is: see `client`.
#[derive(Clone)]
pub struct ControlHandle {
    pub(crate) client: Client,
    state: watch::Receiver<Arc<ControlState>>,
    /// On a control node, what its replica knows of the group.
    replica: Option<watch::Receiver<Status>>,
}

impl ControlHandle {
    /// On a control node: `view` is what its own replica has applied.
    pub fn local(mesh: Mesh, control_nodes: Vec<NodeName>, view: watch::Receiver<Arc<ControlState>>) -> Self {
        Self {
            client: Client::new(mesh, CONTROL_PATH, control_nodes),
            state: view,
            replica: None,
        }
    }

    /// Names the replica that feeds the view of a control node. It learns from the leader alone, so [`Self::silence`] counts that link too.
    #[must_use]
    pub fn fed_by(mut self, group: &Group) -> Self {
        self.replica = Some(group.watch());
        self
    }

    /// On any other node: follows the control nodes without a supervisor, as long as the view has a reader.
    pub fn remote(mesh: Mesh, control_nodes: Vec<NodeName>, extent: Extent) -> Self {
        let (publish, view) = watch::channel(Arc::default());
        let handle = Self::local(mesh, control_nodes, view);
        nbos_supervision::spawn(follow(handle.client.clone(), extent, publish));
        handle
    }

    /// As [`Self::remote`], but the loop that follows the control nodes is a child for the node's supervisor.
    pub fn supervised(mesh: Mesh, control_nodes: Vec<NodeName>, extent: Extent) -> (Self, ChildSpec) {
        let (publish, view) = watch::channel(Arc::default());
        let handle = Self::local(mesh, control_nodes, view);
        let client = handle.client.clone();
        let follower = move || follow(client.clone(), extent, publish.clone());
        (handle, ChildSpec::task("control-view", follower))
    }

    /// The newest state this node has seen.
    pub fn view(&self) -> Arc<ControlState> {
        Arc::clone(&self.state.borrow())
    }

    /// How long ago this node was last in touch with a majority of the control nodes. The view may lack what was agreed since.
    pub fn silence(&self) -> Duration {
        let mesh = self.client.mesh();
        let mut silences: Vec<_> = self.client.nodes().iter().map(|node| mesh.silence(node)).collect();
        silences.sort_unstable();
        let of_majority = silences.get(silences.len() / 2).copied().unwrap_or_default();
        let replica = self.replica.as_ref();
        replica.map_or(of_majority, |status| {
            leader_silence(mesh, &status.borrow()).max(of_majority)
        })
    }

    /// The control nodes that vote.
    pub fn voters(&self) -> Vec<NodeName> {
        self.client.nodes()
    }

    /// Wakes at every change.
    pub fn watch(&self) -> watch::Receiver<Arc<ControlState>> {
        self.state.clone()
    }
}

/// Ends when the view has no reader any more.
async fn follow(client: Client, extent: Extent, publish: watch::Sender<Arc<ControlState>>) {
    let request = || {
        let state = publish.borrow();
        ControlRequest::Watch(state.position(extent)).sent(&state)
    };
    let learn =
        |update: Option<Received>| update.is_some_and(|update| publish.send_if_modified(|view| update.0.apply(view)));
    tokio::select! {
        () = client.follow(request, learn) => {}
        () = publish.closed() => {}
    }
}

/// How long ago a control node last heard the node that it takes for the leader. An election among those it hears takes no time to speak of.
pub(crate) fn leader_silence(mesh: &Mesh, status: &Status) -> Duration {
    status
        .leader
        .as_ref()
        .map_or(Duration::ZERO, |(_, node)| mesh.silence(node))
}
