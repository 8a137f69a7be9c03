//! Why a load cannot be run or written down.

use std::path::PathBuf;

use nbos_protocol::internal::{Coded, ErrorCode};

use crate::client;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--speed must be a number above 0, not {0}")]
    Speed(f64),
    #[error("--{option} must be a number of minutes, not {value}")]
    Minutes { option: &'static str, value: f64 },
    #[error("{0}")]
    NothingToDo(String),
    #[error("the cluster has no host that is up")]
    NoHost,
    #[error("cannot write {}", path.display())]
    Unwritable { path: PathBuf, source: std::io::Error },
    #[error("the journal ended early, after {steps} steps")]
    Journal { steps: u64, source: client::Error },
    #[error("cannot draw {}: {why}", path.display())]
    Undrawable { path: PathBuf, why: String },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Speed(_) | Self::Minutes { .. } | Self::NothingToDo(_) | Self::NoHost => ErrorCode::LoadImpossible,
            Self::Unwritable { .. } | Self::Undrawable { .. } => ErrorCode::LoadResultsUnwritable,
            Self::Journal { .. } => ErrorCode::LoadJournalBrokeOff,
        }
    }
}
