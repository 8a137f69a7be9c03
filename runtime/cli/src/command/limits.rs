//! `nbos limits`.

use std::process::ExitCode;

use serde_json::json;

use super::target::Target;
use crate::show;

/// Show your limits, and how much of each is in use
#[derive(Debug, clap::Args)]
pub(super) struct Limits {
    /// Show this user's limits instead; only for admins
    user: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: show::Output,
}

impl Limits {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let limits = self.target.client()?.limits(self.user.as_deref()).await?;
        self.output.print(json!(limits), |all: &Vec<_>| show::limits(all))
    }
}
