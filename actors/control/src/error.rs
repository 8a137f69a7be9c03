//! What can go wrong when the control state is to be changed.

use nbos_protocol::{Code, Refusal};

/// Every variant has a stable code with a page in `docs/errors`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("no control node answered in time: {0}")]
    Unreachable(String),
    #[error("{}", .0.message)]
    Refused(Refusal),
    #[error("the replica was not moved: {0}")]
    NotMoved(String),
}

impl Error {
    pub fn code(&self) -> Code {
        match self {
            Self::Unreachable(_) => Code::NoControlNode,
            Self::Refused(refusal) => refusal.code,
            Self::NotMoved(_) => Code::ReplicaNotMoved,
        }
    }
}
