//! What a gateway asks the rest of the cluster, outside the path of a cell: one file a noun.

mod current;
mod documents;
mod environments;
mod hosts;
mod installed;
mod kernels;
mod people;
mod sessions;
mod tree;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_mesh::{Mesh, PeerState};
use nbos_protocol::{Code, NodeName, Refusal};
use nbos_scheduler::{ControlHandle, ControlState};
use tokio::sync::watch;

pub(crate) use self::installed::Installed;
use crate::error::Error;

/// Hosts answer from memory; one that does not is shown as it was last known.
const ASK_HOST_WITHIN: Duration = Duration::from_millis(500);

/// A node hears of the control state within seconds of its start. A client that asks earlier waits: what jupyter_server sends while its
/// connection opens would be lost with a refusal.
const CURRENT_WITHIN: Duration = Duration::from_secs(8);

/// Longest wait for one write to the control group; it hides an election.
const CONTROL_WITHIN: Duration = Duration::from_secs(8);

const ANSWER_DOES_NOT_FIT: &str = "the node's answer does not match the request";

pub(crate) struct Cluster {
    mesh: Mesh,
    control: ControlHandle,
    began: Instant,
}

impl Cluster {
    pub(crate) fn new(mesh: Mesh, control: ControlHandle) -> Self {
        Self {
            mesh,
            control,
            began: Instant::now(),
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
        let (node, incarnation) = (self.mesh.local(), self.mesh.incarnation().0);
        let mut states = self.control.watch();
        let current = states.wait_for(|state| current::is_current(state, node, incarnation, self.began.elapsed()));
        match tokio::time::timeout(CURRENT_WITHIN, current).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            Ok(Err(_)) | Err(_) => Err(Error::Refused(Refusal::new(
                Code::KernelUnreachable,
                "this node has not heard from the control nodes since it started; try again",
            ))),
        }
    }

    /// Every node of the cluster by name, this one included.
    pub(crate) fn nodes(&self) -> BTreeSet<NodeName> {
        let peers = self
            .mesh
            .subscribe()
            .borrow()
            .keys()
            .cloned()
            .collect::<BTreeSet<NodeName>>();
        peers.into_iter().chain([self.mesh.local().clone()]).collect()
    }

    pub(crate) fn state_of(&self, node: &NodeName) -> PeerState {
        self.mesh.peer_state(node)
    }

    fn is_up(&self, node: &NodeName) -> bool {
        matches!(self.mesh.peer_state(node), PeerState::Up { .. })
    }
}

fn unexpected_answer() -> Error {
    Error::Refused(Refusal::new(Code::UnexpectedAnswer, ANSWER_DOES_NOT_FIT))
}
