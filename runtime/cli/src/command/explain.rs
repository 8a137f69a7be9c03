//! `nbos explain`.

use std::io::{ErrorKind, Write};
use std::process::ExitCode;

use anyhow::Context;
use nbos_protocol::internal::ErrorCode;

/// Explain an error code: what happened, why, and what to do
#[derive(Debug, clap::Args)]
pub(super) struct Explain {
    /// The code, such as NB0401, nb0401 or 401
    code: String,
}

impl Explain {
    pub(super) fn run(self) -> anyhow::Result<ExitCode> {
        let page = crate::explain::page(&self.code).ok_or_else(|| {
            let why = format!(
                "{:?} is not an error code of this version; codes look like NB0401",
                self.code
            );
            ErrorCode::CodeUnknown.refusal(why)
        })?;
        match std::io::stdout().write_all(page.as_bytes()) {
            // A pager or `head` has seen enough.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            written => written.context("cannot write the page")?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
