//! The shells of users. The gateway starts them, because it knows how their cells are isolated.

use std::path::Path;

use futures_util::future::LocalBoxFuture;
use nbos_web::{Caller, Error};
use tokio::net::UnixStream;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UserTerminals {
    Allowed,
    Refused,
}

pub struct UserShell {
    /// The connection takes terminado's messages as lines, and gives the terminal's output.
    pub stream: UnixStream,
    /// Ends the shell and all that it has started.
    pub end: LocalBoxFuture<'static, ()>,
}

/// Handlers find the starter of shells among the server's app data.
pub trait UserShells: Send + Sync {
    /// Starts a shell in `dir`, with the packages of `project`.
    fn start<'a>(
        &'a self,
        caller: &'a Caller,
        dir: &'a Path,
        project: &'a Path,
    ) -> LocalBoxFuture<'a, Result<UserShell, Error>>;
}
