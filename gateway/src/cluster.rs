//! What a gateway asks the rest of the cluster, outside the path of a cell: one file a noun.

mod environments;
mod hosts;
mod images;
mod installed;
mod kernels;
mod monitor;
mod people;
mod ports;
mod recovery;
mod sessions;
mod tree;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nbos_control::{ControlHandle, ControlState};
use nbos_mesh::{Mesh, PeerState};
use nbos_protocol::internal::{ErrorCode, Specification};
use nbos_protocol::{KernelId, NodeName};
use nbos_web::{CONTROL_WITHIN, ControlView, Error};
use tokio::sync::watch;

pub(crate) use self::images::Held;
pub(crate) use self::installed::Installed;
pub(crate) use self::kernels::CELLS_WITHIN;

/// Hosts answer from memory; one that does not is shown as it was last known.
const ASK_HOST_WITHIN: Duration = Duration::from_millis(500);

const ANSWER_DOES_NOT_FIT: &str = "the node's answer does not match the request";

pub(crate) struct Cluster {
    mesh: Mesh,
    pub(crate) control: ControlView,
}

impl Cluster {
    pub(crate) fn spec(&self, kernel: KernelId) -> Option<Arc<Specification>> {
        let state = self.view();
        state.kernels.get(&kernel).map(|record| state.spec_of(record))
    }

    pub(crate) fn new(mesh: Mesh, control: ControlHandle) -> Self {
        Self {
            control: ControlView::new(mesh.clone(), control),
            mesh,
        }
    }

    pub(crate) fn view(&self) -> Arc<ControlState> {
        self.control.view()
    }

    /// Wakes at every change of the view.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<ControlState>> {
        self.control.watch()
    }

    /// The view, once it holds what was agreed before this node's process began.
    pub(crate) async fn current_view(&self) -> Result<Arc<ControlState>, Error> {
        self.control.current().await
    }

    /// Every node of the cluster by name, this one included.
    pub(crate) fn nodes(&self) -> BTreeSet<NodeName> {
        let peers = Arc::clone(&self.mesh.subscribe().borrow());
        peers.keys().chain([self.mesh.local()]).cloned().collect()
    }

    pub(crate) fn is_up(&self, node: &NodeName) -> bool {
        matches!(self.mesh.peer_state(node), PeerState::Up { .. })
    }
}

pub(crate) fn unexpected_answer() -> Error {
    Error::Refused(ErrorCode::UnexpectedAnswer.refusal(ANSWER_DOES_NOT_FIT))
}
