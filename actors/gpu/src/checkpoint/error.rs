//! What can go wrong as a process is suspended or resumed.

use nbos_protocol::internal::{Coded, ErrorCode};

use super::course::{ProcessState, Step, Why};

/// An error of the checkpoint driver. Codes are documented in `docs/errors/`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This machine cannot do it at all: no driver, an old one, or one that does not start.
    #[error("the cuda driver cannot suspend processes: {0}")]
    Unavailable(String),
    /// A step failed. What could be taken back was.
    #[error("the driver could not {to} process {pid}: {step}: {why}; {}", left_as(*.left))]
    Failed {
        /// Which process.
        pid: u32,
        /// "suspend" or "resume".
        to: &'static str,
        /// The step that failed first.
        step: Step,
        /// What the driver said.
        why: Why,
        /// What the process is now; none when the driver does not say.
        left: Option<ProcessState>,
    },
    /// The driver did not come back in time. It may yet finish; until then nothing else is asked about the process.
    #[error("the cuda driver does not answer about process {pid}")]
    Silent {
        /// Which process.
        pid: u32,
    },
    /// Before CUDA 13.0 a process comes back only on the devices it left.
    #[error("process {pid} cannot move to other gpus: the driver is of CUDA {major}.{minor}, 13.0 is needed", major = .version / 1000, minor = .version % 1000 / 10)]
    Fixed {
        /// Which process.
        pid: u32,
        /// As the driver writes it: 12080 is 12.8.
        version: i32,
    },
    /// A device's uuid is not one.
    #[error("`{0}` is not the uuid of a gpu")]
    BadUuid(String),
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unavailable(_) => ErrorCode::CheckpointUnavailable,
            Self::Failed { .. } => ErrorCode::CheckpointFailed,
            Self::Silent { .. } => ErrorCode::CheckpointSilent,
            Self::Fixed { .. } | Self::BadUuid(_) => ErrorCode::CheckpointFixedDevice,
        }
    }
}

impl Error {
    /// After a process was to be suspended: whether it goes on using its devices.
    pub fn left_running(&self) -> bool {
        match self {
            Self::Failed { left, .. } => *left == Some(ProcessState::Running),
            Self::Unavailable(_) | Self::Fixed { .. } | Self::BadUuid(_) => true,
            Self::Silent { .. } => false,
        }
    }
}

fn left_as(left: Option<ProcessState>) -> String {
    match left {
        Some(state) => format!("it is {state} now"),
        None => "the driver does not say what it is now".to_owned(),
    }
}
