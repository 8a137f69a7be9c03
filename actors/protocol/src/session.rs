//! Questions about a session's stored state. A replica answers them without its Python process.
//!
//! Programs match [`ReplicaRequest`](crate::ReplicaRequest) in full, so it cannot grow. These requests go to the same path, behind
//! [`SessionRequest::TAG`].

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
}
