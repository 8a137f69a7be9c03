//! The errors of calls and casts, and of starting a mesh.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use nbos_protocol::Refusal;
use nbos_protocol::internal::{Coded, ErrorCode};

use crate::{NodeName, codec};

/// Why a call or cast failed. Codes are documented in `docs/errors/`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// There is no link to the node now, or the link broke during the call. The call may have run.
    #[error("node `{0}` cannot be reached")]
    Unreachable(NodeName),
    /// The node did not answer in time. The call may have run, or may still run.
    #[error("node `{node}` did not answer on `{path}` within {within:?}")]
    Timeout {
        /// The node called.
        node: NodeName,
        /// The path called.
        path: String,
        /// The deadline given.
        within: Duration,
    },
    /// Too many bytes are under way to the node. Nothing was sent; try later.
    #[error("too much data is on its way to node `{0}`, try again later")]
    Busy(NodeName),
    /// No actor is registered under the path on that node, or the registered one has ended.
    #[error("nothing is registered at `{path}` on node `{node}`")]
    NoSuchPath {
        /// The node called.
        node: NodeName,
        /// The path called.
        path: String,
    },
    /// The endpoint answered with a failure of its own.
    #[error("{0}")]
    Remote(Refusal),
    /// The answer is not what was asked for: the nodes may run different versions.
    #[error("the answer of node `{node}` on `{path}` could not be read: {why}")]
    Unreadable {
        /// The node called.
        node: NodeName,
        /// The path called.
        path: String,
        /// What is wrong with it.
        why: codec::Error,
    },
    /// The body, or the path, is over its limit.
    #[error("a message of {size} bytes is over the limit of {limit}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unreachable(_) => ErrorCode::NodeUnreachable,
            Self::Timeout { .. } => ErrorCode::NodeSilent,
            Self::Busy(_) => ErrorCode::NodeBusy,
            Self::NoSuchPath { .. } => ErrorCode::NoSuchPath,
            Self::Remote(_) => ErrorCode::RemoteFailure,
            Self::Unreadable { why, .. } => why.error_code(),
            Self::TooLarge { .. } => ErrorCode::MessageTooLarge,
        }
    }
}

/// Why a mesh did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The mesh port cannot be used.
    #[error("the mesh cannot listen on {address}: {source}")]
    Bind {
        /// The configured address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A name, a secret or an option cannot work.
    #[error("the mesh configuration cannot work: {0}")]
    Config(String),
    /// A certificate or key file cannot be used.
    #[error("the mesh cannot use the TLS file {path}: {reason}", path = path.display())]
    Tls {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// An actor of the mesh did not start.
    #[error("the mesh did not start: {0}")]
    Supervision(#[from] nbos_supervision::Error),
}

impl Coded for StartError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::Bind { .. } => ErrorCode::MeshAddressUnusable,
            Self::Config(_) => ErrorCode::MeshConfig,
            Self::Tls { .. } => ErrorCode::MeshTls,
            Self::Supervision(error) => error.error_code(),
        }
    }
}
