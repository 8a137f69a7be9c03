//! Questions about a session's stored state. A replica answers them without its Python process.
//!
//! Programs match [`ReplicaRequest`](crate::ReplicaRequest) in full, so it cannot grow. These requests go to the same path, behind
//! [`SessionRequest::TAG`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::history::{History, Variable, VariablesQuery};
use crate::{NodeName, Refusal};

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
