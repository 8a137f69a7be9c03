//! `nbos join-token`.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::join::TOKEN_VARIABLE;
use super::target::Target;
use crate::client;
use crate::show::Output;

/// Make a token with which a new machine joins the cluster
///
/// The command prints the token, which cannot be shown again. A machine that joins gets the cluster's secrets.
#[derive(Debug, clap::Args)]
pub(super) struct JoinToken {
    /// Time until the token expires, such as `10m` or `2d`
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = humantime::parse_duration)]
    ttl: Duration,
    /// Number of machines that can join with it
    #[arg(long, value_name = "N", default_value_t = 1)]
    uses: u32,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl JoinToken {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let made = self.target.client()?.add_join_token(self.ttl, self.uses).await?;
        eprintln!(
            "The token expires at {}. On the new machine, put it into {TOKEN_VARIABLE} and run: nbos node NAME --join {}",
            made.expires, made.address
        );
        self.output
            .print(json!(made), |made: &client::JoinToken| format!("{}\n", made.token))
    }
}
