//! How the host speaks to its replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use nbos_objects::BlobId;
use nbos_protocol::internal::Specification;
use nbos_protocol::{Membership, ReplicaInfo, Version};
use nbos_python::internal::EXIT_WITHIN;
use ractor::rpc::CallResult;
use ractor::{ActorCell, ActorRef, RpcReplyPort};

use super::message::Message;
use crate::core::{Event, PlannedStop};

/// The reason for which a replica stops.
#[derive(Clone, Copy, Debug)]
pub enum Departure {
    KernelDeleted,
    /// The session goes on elsewhere, or after the node's next start.
    HostLeaves,
}

/// A running replica. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaHandle(ActorRef<Message>);

impl ReplicaHandle {
    /// What the replica knows; `None` when it does not answer in time.
    pub async fn info(&self, within: Duration) -> Option<ReplicaInfo> {
        self.ask(Message::Info, within).await
    }

    /// Objects that the session's state refers to; `None` when it does not answer in time.
    pub async fn blobs(&self, within: Duration) -> Option<BTreeSet<BlobId>> {
        Some(self.versioned_blobs(within).await?.1)
    }

    /// As [`Self::blobs`], with the version of that state.
    pub async fn versioned_blobs(&self, within: Duration) -> Option<(Version, BTreeSet<BlobId>)> {
        self.ask(Message::Blobs, within).await
    }

    /// `None` unless the replica may hibernate now.
    pub async fn summary(&self, within: Duration) -> Option<super::Summary> {
        self.ask(Message::Summary, within).await?
    }

    /// The control state moved replicas. A replica that is stopping need not know.
    pub fn set_membership(&self, membership: Membership) {
        let _ = self.0.cast(Message::Members(membership));
    }

    /// The kernel's directory or notebook has another path.
    #[doc(hidden)]
    pub fn set_spec(&self, spec: Specification) {
        let _ = self.0.cast(Message::Relocated(Box::new(spec)));
    }

    /// The host is short of memory: the Python process ends if nothing needs it, until somebody asks for the session.
    pub fn unload(&self) {
        let _ = self.0.cast(Message::Event(Event::Unload));
    }

    /// The host is short of memory.
    #[doc(hidden)]
    pub fn end_spare(&self) {
        let _ = self.0.cast(Message::EndSpare);
    }

    /// A web app of the session is in use, so the session is not idle.
    pub fn note_visit(&self) {
        let _ = self.0.cast(Message::Event(Event::Visited));
    }

    /// The host is drained, or no longer is.
    pub fn plan_stop(&self, plan: Option<PlannedStop>) {
        let _ = self.0.cast(Message::Event(Event::Stop(plan)));
    }

    /// The node is about to end. False while the replica needs more time, or does not answer in time.
    pub async fn may_stop(&self, plan: PlannedStop, within: Duration) -> bool {
        let asked = self.ask(|port| Message::MayStop(plan, port), within).await;
        asked.unwrap_or(false)
    }

    /// The replica is about to stop. Returns when its process has ended by itself, or has had its time for that.
    #[doc(hidden)]
    pub async fn exit(&self, departure: Departure) {
        self.ask(|port| Message::Exit(departure, port), 2 * EXIT_WITHIN).await;
    }

    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(RpcReplyPort<T>) -> Message,
        within: Duration,
    ) -> Option<T> {
        match self.0.call(question, Some(within)).await {
            Ok(CallResult::Success(answer)) => Some(answer),
            Ok(CallResult::Timeout | CallResult::SenderError) | Err(_) => None,
        }
    }
}

impl From<ActorCell> for ReplicaHandle {
    /// The cell must come from [`crate::spawn`].
    fn from(cell: ActorCell) -> Self {
        Self(ActorRef::from(cell))
    }
}
