//! Why a cluster does not start.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use nbos_protocol::internal::{Coded, ErrorCode};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{place}: cannot listen on {address}; change the key or stop what uses port {}", address.port())]
    PortUnusable {
        /// Table and key.
        place: String,
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("the cluster was not ready within {} s: {seen}{log}", within.as_secs())]
    NotReady {
        within: Duration,
        /// What the last answer was.
        seen: String,
        /// Last lines of a node's log, named; empty when there is none.
        log: String,
    },
    #[error(transparent)]
    Gateway(#[from] nbos_gateway::Error),
    #[error(transparent)]
    State(#[from] crate::state_dir::Error),
}

impl Coded for Error {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::PortUnusable { .. } => ErrorCode::PortUnusable,
            Self::NotReady { .. } => ErrorCode::ClusterNotReady,
            Self::Gateway(error) => error.error_code(),
            Self::State(error) => error.error_code(),
        }
    }
}
