//! The messages of replicas below level 3.

mod convert;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::history::{History, Variable, VariablesQuery};
use crate::{
    Channel, Cursor, Epoch, ExecutionState, HeaderFields, JupyterMessage, KernelId, Known, LentCell, Listener,
    NodeName, Origin, Place, Refusal, ReplicaInfo, ShownCell, Version,
};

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

/// A question about the stored session. It goes to the same path, behind [`SessionRequest::TAG`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SessionRequest {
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
}

impl SessionRequest {
    /// The number in front of a request. No variant of `ReplicaRequest` has it.
    pub const TAG: u32 = 250;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SessionReply {
    /// This replica is not the executor; try that host.
    Redirect {
        executor: NodeName,
    },
    /// The replica cannot answer now; try again shortly.
    Busy,
    Refused(Refusal),
    History(History),
    /// In the order of their names.
    Variables(Vec<Variable>),
    /// The bytes of an `nbos_objects::Image`.
    Image(Bytes),
    /// The image's chunks are still on their way; ask again.
    Seeding,
    /// The kernel's log has its first state.
    Seeded,
}

/// Names the search for a cell's GPUs. Later ones are greater, those of later executors too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ElectionId {
    /// The executor's.
    pub epoch: Epoch,
    pub round: u64,
}

/// GPUs wanted for a cell. Their [`GpuKind`](crate::GpuKind) follows the request in the same message, because this struct is released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuReservation {
    pub election: ElectionId,
    pub msg_id: String,
    pub gpus: u32,
    /// How long to stand in the host's line for them.
    pub within_us: u64,
}

/// Cast by an executor to every control node: a cell stands in the lines of all of its kernel's hosts and none has room. The leader that
/// schedules may move a replica to a host that has; the cell's election asks that host as soon as the replica there is a member.
///
/// As a call it moves nothing. It asks whether any host has such GPUs, and the answer is a `Result<(), Refusal>`.
///
/// The message is the pair of this and an `Option<String>`: the model of the GPUs, if the cell names one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relocate {
    pub kernel: KernelId,
    pub gpus: u32,
    /// Bytes of memory that each of them must have.
    pub vram: u64,
    /// How long the cell has stood in line.
    pub waited_us: u64,
}
