//! Why a trace cannot be read.

use std::path::PathBuf;

use nbos_protocol::internal::ErrorCode;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the trace {}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("the trace {} has none of the known forms; it begins with: {found}", path.display())]
    Unknown { path: PathBuf, found: String },
    #[error(
        "the trace {} has no column `{column}`; its first line must name {needed}, and has: {found}",
        path.display()
    )]
    NoColumn {
        path: PathBuf,
        column: &'static str,
        needed: String,
        found: String,
    },
    #[error("{}, line {line}: {why}", path.display())]
    BadLine { path: PathBuf, line: u64, why: String },
    #[error("the trace {} is larger than {limit} GiB", path.display())]
    TooLarge { path: PathBuf, limit: u64 },
    #[error("the trace {} holds no task", path.display())]
    Empty { path: PathBuf },
}

impl Error {
    pub fn code(&self) -> &'static str {
        ErrorCode::TraceUnreadable.as_str()
    }
}
