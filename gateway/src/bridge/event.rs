//! What the bridge's core is told, and what it asks its actor to do.

use std::collections::BTreeMap;

use bytes::Bytes;
use nbos_mesh::NodeName;
use nbos_protocol::internal::{CodedError, KernelReply};
use nbos_protocol::{Channel, Cursor, HeaderFields, JupyterMessage, KernelEvent, Listener, Origin};

use crate::framing::Inbound;

/// Milliseconds of a monotonic clock.
pub(crate) type Millis = u64;

/// A client's session with one kernel; outlives its sockets and its gateway. Travels as [`Origin::connection`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientId(pub(crate) u64);

impl ClientId {
    /// What every gateway calls the client of a Jupyter session; `None` for a client that did not name its session.
    pub(crate) fn of(session: &str) -> Option<Self> {
        let hash = blake3::hash(session.as_bytes());
        let first = hash.as_bytes().first_chunk().copied().map(u64::from_le_bytes);
        first.filter(|_| !session.is_empty()).map(Self)
    }
}

/// One WebSocket of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SocketId(pub(crate) u64);

/// Names one call in flight; an answer to a call given up is recognised by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub(crate) u64);

/// What the mesh thinks of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Up { incarnation: u64 },
    Suspected,
    Down,
}

/// How a call to a replica ended.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Reply(KernelReply),
    /// The kernel has no replica on that host yet: the call did nothing.
    Absent,
    /// The mesh's budget to that node is used up: the call did nothing.
    Busy,
    /// Unreachable, no answer in time, or not understood: the call may have been carried out.
    Lost,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The kernel's hosts, in order of preference as executor.
    Placed(Vec<NodeName>),
    /// The kernel is one process on one host.
    Foreign,
    /// The kernel was deleted.
    Deleted,
    /// The kernel was restarted through this gateway: what was sent before is not sent again.
    Restarted,
    Peers(BTreeMap<NodeName, Health>),
    FromClient {
        client: ClientId,
        inbound: Inbound,
    },
    /// The client has sent a close frame, so it knows where its connection ends.
    Farewell {
        client: ClientId,
        socket: SocketId,
    },
    Detach {
        client: ClientId,
        socket: SocketId,
    },
    Submitted {
        ticket: Ticket,
        answer: Answer,
    },
    Subscribed {
        ticket: Ticket,
        answer: Answer,
    },
    FromKernel(KernelEvent),
    /// The time asked for with `Core::next_wake` has come.
    Wake,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Submit {
        ticket: Ticket,
        host: NodeName,
        origin: Origin,
        channel: Channel,
        fields: HeaderFields,
        message: JupyterMessage,
    },
    Subscribe {
        ticket: Ticket,
        host: NodeName,
        listeners: Vec<Listener>,
        seen: Option<Cursor>,
    },
    Unsubscribe {
        host: NodeName,
    },
    /// Put a message in a client's outbox.
    Deliver {
        client: ClientId,
        channel: Channel,
        message: JupyterMessage,
    },
    /// Tell a client on stderr, as part of the output of `parent`.
    Notice {
        client: ClientId,
        parent: Bytes,
        notice: Notice,
    },
    /// End a client's execute request with an error: `error`, `execute_reply`, `idle`.
    Fail {
        client: ClientId,
        request: JupyterMessage,
        failure: Failure,
    },
    /// Cells have ended, or their last page has gone: the notebook is to keep what they have shown.
    Save,
    /// The client is gone for good.
    Forget {
        client: ClientId,
    },
    /// Close every socket: the kernel was deleted.
    CloseAll,
    /// No client is left, so the bridge ends.
    Stop,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The executor no longer held output that had not reached this gateway.
    OutputLost,
    /// The host of the running cell is silent, or answers again: the line to show.
    Silence(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No replica could carry out the request in time.
    Unreachable {
        /// One has it in memory, and may still run it.
        taken: bool,
    },
    /// The bridge's list is full.
    TooManyPending,
    /// A replica refused, with its code.
    Refused(CodedError),
}
