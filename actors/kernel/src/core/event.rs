//! What can happen to a replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use nbos_gpu::LeaseId;
use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_protocol::internal::{CodedError, GpuRequestId, KernelRequest};
use nbos_protocol::{JupyterMessage, Membership, Place, Replicating, ReplyMeta, Version};
use nbos_python::FetchFailure;
use nbos_python::internal::ProcessEvent;

use super::{Attendance, PlannedStop, ProposalId, Seed};
use crate::state::{Command, KernelState};

/// Stands for a caller that waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub u64);

/// What the failure detector says of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// It answers; this start of its process does.
    Up { incarnation: u64 },
    /// Silent: its process may still run.
    Suspected,
    /// The host was never seen, or has been silent for long.
    Down,
    /// This start of its process is known to have ended.
    Ended { incarnation: u64 },
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// The log starts from this snapshot.
    Restored(Box<KernelState>),
    /// The next committed command.
    Applied(Arc<Command>),
    /// The fate of a proposal is unknown.
    ProposalFailed(ProposalId),
    Members(Membership),
    Peers(BTreeMap<NodeName, Liveness>),
    Request {
        ticket: Ticket,
        request: KernelRequest,
    },
    /// A gateway brings the image that the kernel is to begin with.
    Seed {
        ticket: Ticket,
        seed: Box<Seed>,
    },
    /// The chunks of that image are on a quorum, or cannot be had.
    Gathered(Result<(), CodedError>),
    Child(ProcessEvent),
    Spare(ProcessEvent),
    /// The host has more or less memory for a spare of the present process.
    SpareRoom(super::SpareRoom),
    /// An `execute_reply` of the Python process, with the shell's part of its metadata.
    Reply(JupyterMessage, Box<ReplyMeta>),
    /// The chunks of a change are on a quorum, or could not be stored in time.
    Stored {
        change: Arrival,
        result: Result<(), CodedError>,
    },
    /// They cannot be stored now; it is tried again.
    StoreWaits {
        change: Arrival,
        failure: CodedError,
    },
    /// So much of the change at hand is on a quorum.
    Copied(Replicating),
    /// The chunks of one group are on this host, or not.
    Fetched {
        key: String,
        result: Result<(), FetchFailure>,
    },
    /// These chunks of a `Pull` are not here yet. A chunk that no host has is not among them.
    Pulled {
        missing: Vec<BlobId>,
    },
    /// The Python process has shown that it works on the change that it applies.
    Progress,
    /// The executor has committed all that its scrub found, up to this version; or it did not.
    Scrubbed {
        asked: u64,
        version: Option<Version>,
    },
    /// Whether the home of what a cell touches became the executor.
    Moved {
        msg_id: String,
        done: bool,
        /// The process that held what the cell touches is gone.
        ended: bool,
    },
    /// CUDA runs in the process on other GPUs than those that the lease to come has.
    ForeignGpus,
    /// Another session needs GPUs on which this replica's process may have left something.
    GpusWanted,
    /// No other session needs them any more, or the process has left them.
    GpusSpared,
    /// A lease may be about to end, so the shell looks at the child processes. `Children` follows.
    LookingForChildren,
    Children(super::ChildUse),
    /// Whether the limits of the session's user let work keep its lease, with a warning where one is near.
    Allowance(Result<Option<String>, CodedError>),
    Turn(super::TurnNews),
    /// The result of suspending the process, or of resuming it.
    Suspension(Suspension),
    /// The host is short of memory, and this session has not been used for longer than the others there.
    Unload,
    /// A gateway has a connection to a server that the session runs on this host.
    Visited,
    /// This host's disk, or the quota of the session's owner, is nearly full.
    ShortOfRoom,
    /// The session was asleep when this replica last ran: idle since then, after so many cells.
    Slept {
        since: super::Micros,
        cells: nbos_protocol::CellSeq,
    },
    /// The time of [`Core::alarm`](super::Core::alarm) has come.
    Alarm(Attendance),
    /// A limit is near; the user of the cell at hand is to read this.
    Warning(String),
    /// Answer to a lease request, or why there is no lease.
    Leased {
        msg_id: String,
        result: Result<LeaseId, CodedError>,
    },
    /// Whether another host keeps GPUs for a cell.
    Reserved {
        id: GpuRequestId,
        host: NodeName,
        result: Result<(), CodedError>,
    },
    /// Where the cell stands in a host's line, if it stands there.
    Place {
        id: GpuRequestId,
        host: NodeName,
        place: Option<Place>,
    },
    /// The ledger has ended this lease.
    LeaseLost {
        lease: LeaseId,
        why: String,
    },
    /// The host is drained or about to stop; or it no longer is.
    Stop(Option<PlannedStop>),
    /// This host was asked to take the session over, and has not.
    HandoverFailed(NodeName),
    Tick,
}

/// A process that NVIDIA's driver takes off its GPUs with all that it has there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Suspension {
    /// It has left so many GPUs. Whatever calls CUDA in it waits.
    Off { gpus: u32 },
    /// It is back.
    Back,
    /// It has not left them: why.
    Stays(String),
    /// It can neither use GPUs nor leave them any more: why.
    Lost(String),
}

/// Position of a change among those that came from this replica's children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Arrival(pub u64);
