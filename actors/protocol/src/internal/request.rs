//! The calls to a kernel's replica and their replies. Each variant can gain fields at its end.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{CodedError, Gaps};
use crate::history::{History, Variable, VariablesQuery};
use crate::{
    Channel, Cursor, Epoch, ExecutionState, GpuWish, HeaderFields, JupyterMessage, KernelId, Known, LentCell, Listener,
    NodeName, Origin, Place, ReplicaInfo, ShownCell, Version,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum KernelRequest {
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
    /// Asks for events. Renewed every [`crate::SUBSCRIPTION_RENEWAL`]; doubles as the report of open connections. Events after `seen`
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
    ReserveGpus(GpuRequest),
    /// From the executor, whose cell waits here: where does it stand? Answered with `Place`.
    Place,
    /// From the executor: they are not needed, nor those of an earlier request.
    CancelReservation { request: GpuRequestId },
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
    /// The points that are kept; answered with `History`.
    History,
    /// Answered with `Variables`.
    Variables(VariablesQuery),
    /// The session at a point or as it is, for another kernel; answered with `Image`.
    Image { at: Option<String> },
    /// The kernel is to begin with this image, whose chunks these hosts hold; answered with `Seeding` or `Seeded`.
    Seed {
        image: Bytes,
        from: Vec<NodeName>,
        is_asleep: bool,
    },
    /// The gaps of the session, at a point or as it is; answered with `Gaps`. From [`crate::Level::GAPS`] on.
    Gaps { at: Option<String> },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum KernelReply {
    /// `Submit`: queued at the executor, in memory. Keep the request until its reply arrives and submit it again if the executor is lost.
    Accepted,
    /// This replica is not the executor; try that host.
    Redirect {
        executor: NodeName,
    },
    /// A bounded queue is full, or the replica cannot answer now; try again shortly.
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
    Refused(CodedError),
    History(History),
    /// In the order of their names.
    Variables(Vec<Variable>),
    /// The bytes of an `nbos_objects::Image`.
    Image(Bytes),
    /// The image's chunks are still on their way; ask again.
    Seeding,
    /// The kernel's log has its first state.
    Seeded,
    Gaps(Gaps),
    /// `Subscribe`: as `Refused` while a silent executor is waited for, but the user has given up its cell.
    CellEnding(CodedError),
}

/// The name of one search for a cell's GPUs. Later ones are greater, those of later executors too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GpuRequestId {
    pub epoch: Epoch,
    pub round: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuRequest {
    pub id: GpuRequestId,
    pub msg_id: String,
    pub wish: GpuWish,
    /// The longest wait in the host's queue.
    pub within_us: u64,
}

/// An executor casts this to every control node when no host of its kernel has free GPUs for a cell. The leader may then move a replica.
///
/// As a call it only asks whether any host has such GPUs, and the answer is a `Result<(), CodedError>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelocationRequest {
    pub kernel: KernelId,
    pub wish: GpuWish,
    pub waited_us: u64,
}
