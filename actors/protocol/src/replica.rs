//! What gateways, replicas and control nodes ask of a kernel's replica: mesh *calls* to [`replica_path`], answered with [`ReplicaReply`].

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Cursor, ElectionId, Epoch, ExecutionState, GpuReservation, HeaderFields, JupyterMessage, KernelId, LentCell,
    NodeName, Place, Refusal, ReplicaInfo, Version,
};

/// Mesh path of a kernel's replica on any host: a host has at most one replica of a kernel (invariant 1).
pub fn replica_path(kernel: KernelId) -> String {
    format!("kernel/{kernel}")
}

/// A gateway renews its subscription this often; also how soon a lost event is noticed.
pub const SUBSCRIPTION_RENEWAL: Duration = Duration::from_millis(1_000);

/// A replica forgets a gateway that has not renewed for this long.
pub const SUBSCRIPTION_LEASE: Duration = Duration::from_millis(5_000);

/// The Jupyter channel a message travels on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Channel {
    Shell,
    Control,
    Stdin,
    Iopub,
}

impl Channel {
    pub fn name(self) -> &'static str {
        match self {
            Self::Shell => "shell",
            Self::Control => "control",
            Self::Stdin => "stdin",
            Self::Iopub => "iopub",
        }
    }

    /// The channel with this name.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Shell, Self::Control, Self::Stdin, Self::Iopub]
            .into_iter()
            .find(|channel| channel.name() == name)
    }
}

/// The client that a request came from; replies and `input_request`s go back to it alone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    pub gateway: NodeName,
    /// The same for a Jupyter session at every gateway, and after each of its connections.
    pub connection: u64,
}

/// A client with an open connection at a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// As in [`Origin`].
    pub connection: u64,
    /// Its Jupyter session; empty when it named none.
    pub session: String,
    /// The gateway does not know it yet. It may have had another gateway, or an earlier process of this one: the executor tells it again
    /// what it may have missed since.
    pub is_new: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// A client's message. An `execute_request` becomes a cell; anything else goes to the executor's Python child untouched.
    /// Requests of one gateway are taken in the order they were sent. Sent again after a failure with the same `msg_id`, a cell is
    /// not run twice: its stored outputs and reply are sent again.
    Submit {
        origin: Origin,
        channel: Channel,
        /// Of the message's header, so that only the gateway reads it.
        fields: HeaderFields,
        message: JupyterMessage,
    },
    /// Asks for events. Renewed every [`SUBSCRIPTION_RENEWAL`]; doubles as the report of open connections. Events after `seen`
    /// that the replica still holds are sent again.
    Subscribe {
        gateway: NodeName,
        listeners: Vec<Listener>,
        seen: Option<Cursor>,
    },
    /// What cells of notebooks have shown; answered with `Cells`. Those that have ended since this time, written as in Jupyter's headers, and
    /// those that run or wait; without a time these alone.
    Cells { since: Option<String> },
    /// The gateway has no connection to this kernel any more.
    Unsubscribe { gateway: NodeName },
    /// Stops the running cell with `KeyboardInterrupt`.
    Interrupt,
    /// A new Python process with an empty namespace on every replica. Answered when the executor's answers `kernel_info`.
    Restart,
    /// Makes this replica the executor; answered with `Done` when it can run a cell.
    Handover,
    /// From the control leader, for whom it would be convenient: as `Handover`, but refused while the session has something at work where it is.
    Seat,
    /// From the executor: a cell touches what is pinned at this replica, which becomes the executor if its Python process still lives;
    /// answered with `Done` when it can run the cell. With `lent`, the cell's GPUs wait here since a `ReserveGpus`, and it is started at once.
    BecomeExecutorFor {
        msg_id: String,
        lent: Option<Box<LentCell>>,
    },
    /// From the executor, whose host has no GPUs for a cell: lease them here on condition, for two seconds; answered with `Done`
    /// when they are held. A newer one takes the place of an older one.
    ReserveGpus(GpuReservation),
    /// From the executor, whose cell waits here: where does it stand? Answered with `Place`.
    Place,
    /// From the executor: they are not needed, nor what an earlier election asked for.
    CancelReservation { election: ElectionId },
    /// From a replica that is to become the executor: make a full pass over the session, commit what it finds and start no cell for a
    /// moment; answered with `Scrubbed`, or with `Busy` when there was no time for it.
    Scrub,
    /// What this replica knows; answered with `Info`.
    Info,
    /// From a control node: the kernel's group is to consist of these replicas; answered with `Done` when it does.
    Reshape {
        voters: BTreeMap<u64, NodeName>,
        /// They learn the log and do not vote.
        learners: BTreeMap<u64, NodeName>,
        known: Known,
        within_us: u64,
    },
    /// From a replica whose log has this epoch: the receiver is no longer the executor, and ends the cell that it runs.
    Superseded { epoch: Epoch },
}

/// What a cell has shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownCell {
    /// Of its request, with the id of the notebook's cell as `cellId` where the front end has said it.
    pub header: Bytes,
    /// Iopub messages in order.
    pub outputs: Vec<JupyterMessage>,
    /// Whether these are all.
    pub is_whole: bool,
    /// None while it runs or waits.
    pub reply: Option<JupyterMessage>,
}

/// What is known of replicas that are made voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Known {
    /// Nothing: they have to have the log first.
    Nothing,
    /// They voted before and never lost what they had.
    HasVoted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaReply {
    /// `Submit`: queued at the executor, in memory. Keep the request until its reply arrives and submit it again if the executor is lost.
    Accepted,
    /// `Submit`, `Subscribe`, `Interrupt`, `Restart`: this replica is not the executor; try that host.
    Redirect {
        executor: NodeName,
    },
    /// `Submit`: a bounded queue is full; try again shortly.
    Busy,
    /// `Subscribe`: subscribed to the executor; `status` is its current execution state.
    Subscribed {
        epoch: Epoch,
        status: ExecutionState,
    },
    /// The request was carried out.
    Done,
    /// `Scrub`: all that this executor's process holds is committed up to this version.
    Scrubbed {
        version: Version,
    },
    Info(Box<ReplicaInfo>),
    /// `Cells`: oldest first.
    Cells(Vec<ShownCell>),
    /// `Place`: none when nothing of this kernel waits here.
    Place(Option<Place>),
    /// The request cannot be carried out.
    Refused(Refusal),
}
