//! The requests of nodes to the control nodes, and the one way in which a control node proposes a command.

use std::sync::Arc;

use bytes::Bytes;
use nbos_consensus::Group;
use nbos_consensus::service::{AGREE_WITHIN, Answer, WATCH_PATIENCE, read};
use nbos_mesh::internal::Extensible;
use nbos_mesh::{Mesh, NodeName, codec};
use nbos_protocol::internal::{Coded, CodedError, ErrorCode, Specification};
use nbos_protocol::{KernelId, Level};
use serde::{Deserialize, Serialize};

use crate::command::ControlCommand;
use crate::handle::leader_silence;
use crate::scheduling::{GpuModel, HostLoad, JournalRequest};
use crate::state::{Duty, Outcome};
use crate::view::{Position, Update, View};

/// The first byte of a request from [`Level::GAPS`] on. No older request begins with it.
pub(crate) const EXTENSIBLE: u8 = 0xff;

/// Mesh path of the scheduler on a control node.
pub const CONTROL_PATH: &str = "control";

/// The answer is an [`Outcome`] where no other is named.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControlRequest {
    /// Place a kernel and record it.
    Create {
        id: KernelId,
        spec: Extensible<Arc<Specification>>,
    },
    /// Find a host for a kernel in another language and record it.
    CreateForeign {
        id: KernelId,
        spec: Extensible<Arc<Specification>>,
    },
    /// Record a change that needs no decision.
    Change(ControlCommand),
    /// The free resources of the sending host, and each of its GPUs that has not failed; a cast.
    Load(HostLoad, Vec<GpuModel>),
    /// Move a replica of a kernel, chosen here as far as it is not named.
    Move {
        kernel: KernelId,
        from: Option<NodeName>,
        to: Option<NodeName>,
    },
    /// Empty a host, or let it serve again; answered with what is still there, or with a refusal.
    Drain { host: NodeName, duty: Duty },
    /// Answered with a `ScalingInfo`.
    Scaling,
    /// Answered with a `JournalPage` of the policy on the leader.
    Journal(JournalRequest),
    /// Answered with an `Update` as soon as there is a newer version, or with none after a while.
    Watch(Position),
}

impl ControlRequest {
    /// Reads a request on a node that works up to the level `newest`.
    pub fn read(bytes: &[u8], newest: Level) -> Result<Self, CodedError> {
        let (request, mut level) = match bytes {
            [EXTENSIBLE, rest @ ..] => (read::<Extensible<Self>>(rest)?.0, Level::GAPS),
            _ => (Self::read_released(bytes)?, Level::FIRST),
        };
        if let Self::Change(command) = &request {
            level = level.max(command.level());
        }
        if level > newest {
            let why = format!("the request is of level {level}, which this node cannot read");
            return Err(ErrorCode::ControlRequestUnreadable.error(why));
        }
        Ok(request)
    }
}

/// Has the control group apply a command. An error says why the outcome is not known.
pub async fn propose(group: &Group, view: &View, command: ControlCommand) -> Result<Outcome, CodedError> {
    let entry = command.entry(&view.borrow());
    propose_entry(group, entry).await
}

pub(crate) async fn propose_entry(group: &Group, entry: Bytes) -> Result<Outcome, CodedError> {
    let answer = group.propose(entry, AGREE_WITHIN).await.map_err(|it| it.coded())?;
    codec::decode(&answer).map_err(|error| error.coded())
}

/// Answers [`ControlRequest::Watch`] on a control node.
pub async fn watch(mesh: &Mesh, group: &Group, mut view: View, position: Position) -> Answer {
    if leader_silence(mesh, &group.status()) > WATCH_PATIENCE {
        // The follower asks the next control node, whose view may be newer.
        return Err(ErrorCode::NoLeader.refusal("this control node does not hear the leader"));
    }
    let newer = view.wait_for(|state| state.version > position.version);
    let update = match tokio::time::timeout(WATCH_PATIENCE, newer).await {
        Ok(Ok(state)) => Some(Update::new(&state, position).sent(&state)),
        Ok(Err(_)) | Err(_) => None,
    };
    Ok(codec::to_bytes(&update))
}
