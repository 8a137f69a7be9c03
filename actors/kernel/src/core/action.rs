//! What a replica wants done.

use std::sync::Arc;

use nbos_gpu::LeaseId;
use nbos_mesh::NodeName;
use nbos_objects::BlobId;
use nbos_protocol::internal::{GpuRequest, GpuRequestId, KernelReply, KernelRequest};
use nbos_protocol::{CellSeq, Channel, EventBody, GpuWish, JupyterMessage, LentCell, RequestMeta};
use nbos_python::internal::Update;

use super::event::{Arrival, Ticket};
use super::{AfterSave, Micros};
use crate::state::{Command, ReplicaNumber};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProposalId(pub u64);

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Recipients {
    /// Every subscribed gateway.
    Subscribers,
    One(NodeName),
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Propose {
        id: ProposalId,
        command: Arc<Command>,
    },
    /// The log has no room for these outputs, and gets the notice `gap` in their place.
    Spill {
        gap: JupyterMessage,
        outputs: Vec<JupyterMessage>,
    },
    Answer {
        ticket: Ticket,
        reply: KernelReply,
    },
    /// Keeps the chunks of an image that was read, until its gateway has had them held.
    Hold {
        chunks: Vec<BlobId>,
    },
    /// Answers with an image once this host has its small variables as chunks, and holds all its chunks.
    Pack {
        ticket: Ticket,
        image: nbos_objects::Image,
    },
    /// Holds the chunks of the kernel's origin, and brings them from these hosts to a majority of its own; answered with `Gathered`.
    Gather {
        chunks: Vec<BlobId>,
        from: Vec<NodeName>,
        /// The owner's limit has to allow so many bytes.
        quota_bytes: Option<u64>,
    },
    /// Ends the work and the hold of `Gather`.
    StopGathering,
    /// Takes the gateway in, or renews it, and sends again what it has not seen.
    Subscribe {
        ticket: Ticket,
        gateway: NodeName,
        connections: u32,
        seen: Option<nbos_protocol::Cursor>,
    },
    Unsubscribe {
        gateway: NodeName,
    },
    Publish {
        to: Recipients,
        body: EventBody,
    },
    /// The epoch changed: events are numbered anew.
    NewEpoch(nbos_protocol::Epoch),
    Child(ChildCommand),
    /// The spare process only starts, applies and ends.
    Spare(ChildCommand),
    /// The spare process is the replica's process from now on.
    PromoteSpare,
    /// The process gets a moment to end by itself. `Kill` follows at once, and the next one starts when this one is gone.
    Exit(nbos_python::internal::Exit),
    /// Writes into the node's log why the Python process is being ended.
    NoteKill {
        why: String,
    },
    /// Waits until the chunks of a change are in the object stores of a quorum; answered with `Stored`.
    Store {
        change: Arrival,
        chunks: Vec<BlobId>,
        bytes: u64,
    },
    /// Ends the wait that `Store` began: the change is void.
    StopStoring,
    /// Brings a group's chunks to this host; answered with `Fetched`.
    Fetch {
        key: String,
        chunks: Vec<BlobId>,
    },
    /// Brings chunks to this host when there is time: a copy of the session is complete only with them. Answered with `Pulled`.
    Pull {
        chunks: Vec<BlobId>,
        /// Attempts before this one that failed. The more they are, the later it begins.
        failures: u32,
    },
    /// Asks the executor to commit what a scrub finds; answered with `Scrubbed`.
    AskScrub {
        asked: u64,
        host: NodeName,
        within: Micros,
    },
    /// Asks a host's replica to become the executor for a cell; answered with `Moved`.
    AskMove {
        host: NodeName,
        msg_id: String,
        /// The cell itself, if its GPUs wait there.
        lent: Option<Box<LentCell>>,
    },
    /// Asks a host's replica to become the executor; answered with `HandoverFailed` if it does not.
    AskHandover {
        host: NodeName,
    },
    /// Sends a client's cell or interrupt on to the executor. Should this fail, the gateway or the client sends it again.
    Forward {
        host: NodeName,
        request: Box<KernelRequest>,
    },
    /// Tells the old executor's host that another replica has taken over.
    TellSuperseded {
        host: NodeName,
        epoch: nbos_protocol::Epoch,
    },
    /// Hands the leadership of the kernel's group to this replica, if this one has it.
    OfferLeadership {
        to: ReplicaNumber,
    },
    /// Asks this host for GPUs; answered with `Leased`.
    Lease {
        msg_id: String,
        wish: GpuWish,
        /// Longest wait in the line.
        within: Micros,
        /// For two seconds, until it is confirmed.
        on_condition: bool,
    },
    /// Withdraws the request for GPUs that waits in this host's line.
    LeaveQueue,
    /// Makes a lease that was granted on condition firm.
    ConfirmLease(LeaseId),
    ReleaseLease(LeaseId),
    /// Asks a host's replica to keep GPUs there for a cell; answered with `Reserved`.
    ReserveGpus {
        host: NodeName,
        request: GpuRequest,
    },
    /// The cell does not need them.
    CancelReservation {
        host: NodeName,
        id: GpuRequestId,
    },
    /// Asks where the cell stands in a host's line, this one's or another's; answered with `Place`.
    AskPlace {
        host: NodeName,
        id: GpuRequestId,
    },
    /// Tells the control nodes, which place replicas, that no host of this kernel has room for a cell.
    AskRelocation {
        wish: GpuWish,
        waited: Micros,
    },
    /// The session has fallen asleep. The replica's next start is to hear that as `Slept`.
    FellAsleep {
        since: Micros,
        cells: CellSeq,
    },
    /// The session is awake, and the note of its sleep is void.
    Woke,
    /// Tells the host that it may end this replica's actors.
    OfferHibernation,
}

#[derive(Clone, Debug)]
pub(crate) enum ChildCommand {
    Start,
    Kill,
    /// `SIGINT`.
    Interrupt,
    /// Runs a cell on the GPUs of this lease, or on none. The shell completes `meta`, and writes it into the message.
    Run {
        message: JupyterMessage,
        meta: Box<RequestMeta>,
        lease: Option<LeaseId>,
    },
    /// Passes on any other message of a client.
    Send {
        channel: Channel,
        message: JupyterMessage,
    },
    Apply(Box<Update>),
    /// Asks for a full pass between requests.
    Scrub {
        id: u64,
    },
    /// Says what became of the save point for which the running cell waits.
    Saved {
        need: u64,
        result: Result<AfterSave, String>,
    },
    /// Asks which of these names a cell can touch.
    Touches {
        id: u64,
        code: String,
        of: Vec<String>,
    },
    /// Answers the process's question for GPUs: with those of this lease, with none, or with the reason for a refusal.
    Lend {
        need: u64,
        lease: Result<Option<LeaseId>, String>,
    },
    /// Other sessions need the GPUs on which this one has copies of its memory.
    Vacate,
    /// Other sessions need all that the process has there, so it is to leave its GPUs as it is. Answered with `Suspension`.
    Suspend,
    /// The session goes on in another process. What this one found in these groups is not the session's: it reports them again when it runs a
    /// cell, and nothing until then.
    StandBy {
        again: Vec<String>,
    },
}
