//! What a supervisor's user can be told.

use nbos_protocol::internal::{Coded, ErrorCode};
use ractor::SpawnErr;

/// Why a supervision request failed. Codes are documented in `docs/errors/`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A child or supervisor could not be started.
    #[error("`{path}` could not be started: {reason}")]
    Start {
        /// Path of the child in the tree.
        path: String,
        /// What its start function said.
        reason: String,
    },
    /// A live child with this name is already there.
    #[error("`{0}` is already supervised")]
    AlreadyThere(String),
    /// Names are single path segments.
    #[error("`{0}` is not a usable child name: it must be a non-empty path segment without `/`")]
    BadName(String),
    /// No supervised child lives at this path.
    #[error("there is nothing to restart at `{0}`")]
    NoSuchChild(String),
    /// The supervisor is gone, or did not answer within its deadline.
    #[error("the supervisor of `{0}` does not answer")]
    Gone(String),
    /// Too many restarts in the window: the supervisor stopped itself and told its parent.
    #[error("the supervisor of {} gave up after more than {max_restarts} restarts in {window:?}; last error: {last_error}", if path.is_empty() { "the node".to_owned() } else { format!("`{path}`") })]
    TooManyRestarts {
        /// Path of the supervisor.
        path: String,
        /// Tolerated restarts.
        max_restarts: u32,
        /// The intensity window.
        window: std::time::Duration,
        /// The failure that broke the limit.
        last_error: String,
    },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Start { .. } => ErrorCode::ActorNotStarted,
            Self::AlreadyThere(_) => ErrorCode::ActorAlreadyThere,
            Self::BadName(_) => ErrorCode::ActorBadName,
            Self::NoSuchChild(_) => ErrorCode::NoSuchActor,
            Self::Gone(_) => ErrorCode::SupervisorSilent,
            Self::TooManyRestarts { .. } => ErrorCode::SupervisorGaveUp,
        }
    }
}

/// Lets a child's start function start a supervisor of its own and use `?`.
impl From<Error> for SpawnErr {
    fn from(error: Error) -> Self {
        Self::StartupFailed(Box::new(error))
    }
}
