//! What a replica actor is told.

use std::collections::BTreeSet;

use nbos_mesh::internal::Caller;
use nbos_mesh::{Delivery, NodeName};
use nbos_objects::BlobId;
use nbos_protocol::internal::{CodedError, KernelRequest, Specification};
use nbos_protocol::{Cursor, Membership, ReplicaInfo};
use nbos_python::ChildId;
use nbos_python::internal::Envelope;
use ractor::RpcReplyPort;

use super::Departure;
use crate::core::{Event, PlannedStop, Suspension};

pub(super) enum Message {
    /// A request that came over the mesh.
    Delivery(Delivery),
    /// A gateway's question that has waited until the log here was up to date.
    CaughtUp(KernelRequest, Caller),
    /// Something the core is to decide about.
    Event(Event),
    /// The Python child's doings.
    Child(Envelope),
    /// The control state moved replicas.
    Members(Membership),
    /// The kernel's directory or notebook has another path.
    Relocated(Box<Specification>),
    /// The failure detector's view changed.
    PeersChanged,
    Tick,
    /// The host is short of memory.
    EndSpare,
    /// The core's alarm is due.
    Alarm,
    /// The host wants to end this actor, and holds its requests.
    Summary(RpcReplyPort<Option<super::Summary>>),
    /// What a request for GPUs came to.
    Leased {
        asked: u64,
        msg_id: String,
        lease: Result<super::leases::Granted, CodedError>,
    },
    /// The directory of this process has what other hosts have. The text names what a cut cell has left there.
    FilesHere(ChildId, super::files::Brought),
    /// Another session needs GPUs that this process has used.
    GpusWanted(ChildId),
    /// The other session still needs them, and a look at this time has found the process there with more than a context.
    GpusBlocked(ChildId, crate::core::Micros),
    /// No other session needs them any more.
    GpusSpared(ChildId),
    /// The processes that this one has started, at the look with this number.
    Children(ChildId, u64, super::cuda::Sightings),
    /// Whether the driver has taken this process off its GPUs.
    Suspension(ChildId, Suspension),
    /// Whether the driver has put this process on these GPUs, by uuid; else why not.
    Back(ChildId, Result<Vec<String>, String>),
    /// The lease of the running cell could not be renewed.
    LeaseLost(nbos_gpu::LeaseId, nbos_gpu::Error),
    /// What became of an event too large to be cast.
    LargeSent {
        gateway: NodeName,
        cursor: Cursor,
        sent: Result<(), nbos_mesh::Error>,
    },
    /// The replica is about to stop. The answer comes when its process has ended.
    Exit(Departure, RpcReplyPort<()>),
    /// The node is about to end, and asks whether it may.
    MayStop(PlannedStop, RpcReplyPort<bool>),
    /// What this replica knows, for the host's list.
    Info(RpcReplyPort<ReplicaInfo>),
    /// Objects that the session's state refers to.
    Blobs(RpcReplyPort<(nbos_protocol::Version, BTreeSet<BlobId>)>),
}

impl ractor::Message for Message {}

impl From<Event> for Message {
    fn from(event: Event) -> Self {
        Self::Event(event)
    }
}

impl From<Delivery> for Message {
    fn from(delivery: Delivery) -> Self {
        Self::Delivery(delivery)
    }
}

impl TryFrom<Message> for Delivery {
    type Error = ();

    fn try_from(message: Message) -> Result<Self, ()> {
        match message {
            Message::Delivery(delivery) => Ok(delivery),
            _ => Err(()),
        }
    }
}
