//! What can go wrong when the control state is to be changed.

use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};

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

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unreachable(_) => ErrorCode::NoControlNode,
            Self::Refused(refusal) => refusal.error_code(),
            Self::NotMoved(_) => ErrorCode::ReplicaNotMoved,
        }
    }
}
