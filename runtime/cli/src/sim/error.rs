//! Why a simulation cannot be run or written down.

use std::path::PathBuf;

use nbos_protocol::internal::{Coded, ErrorCode};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--{option} must be a number of {unit} of at least 0, not {value}")]
    Time {
        option: &'static str,
        unit: &'static str,
        value: f64,
    },
    #[error("--speed must be a number above 0, not {0}")]
    Speed(f64),
    #[error("no cell of the trace is submitted in this window; the last one is at minute {last_min}")]
    NothingToDo { last_min: u64 },
    #[error("{0} is not NAME=VALUE")]
    NoValue(String),
    #[error(transparent)]
    Policy(#[from] nbos_sim::UnknownPolicy),
    #[error(transparent)]
    Cost(#[from] nbos_sim::CostError),
    #[error(transparent)]
    Price(#[from] nbos_sim::PriceError),
    #[error("cannot read the journal {}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{}, line {line}: {why}", path.display())]
    Journal { path: PathBuf, line: u64, why: String },
    #[error("cannot write {}", path.display())]
    Unwritable { path: PathBuf, source: std::io::Error },
    #[error("cannot draw {}: {why}", path.display())]
    Undrawable { path: PathBuf, why: String },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Time { .. }
            | Self::Speed(_)
            | Self::NothingToDo { .. }
            | Self::NoValue(_)
            | Self::Policy(_)
            | Self::Cost(_)
            | Self::Price(_) => ErrorCode::SimulationImpossible,
            Self::Unwritable { .. } | Self::Undrawable { .. } => ErrorCode::SimulationResultsUnwritable,
            Self::Unreadable { .. } | Self::Journal { .. } => ErrorCode::JournalNotReplayable,
        }
    }
}
