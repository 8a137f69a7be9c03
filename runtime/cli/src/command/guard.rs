//! `nbos guard`: started by a node of an earlier release, never by people. Today's guards begin before `main`.

use std::path::PathBuf;
use std::process::ExitCode;

/// End a node's Python processes when the node cannot
#[derive(Debug, clap::Args)]
pub(super) struct Guard {
    /// Directory of the node's sockets, removed when the node is gone
    sockets: PathBuf,
}

impl Guard {
    /// Blocks until the node's end of standard input is closed.
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        nbos_python::guard_standard_input(&self.sockets)?;
        Ok(ExitCode::SUCCESS)
    }
}
