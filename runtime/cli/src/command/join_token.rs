//! `nbos join-token`.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::join::TOKEN_VARIABLE;
use super::target::Target;
use crate::client;
use crate::show::{self, Output};

const TOKENS: &str = "/api/cluster/join-tokens";
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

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
    /// Roles that the machines may take, separated by commas. Default: all, but `gateway` only if you use the cluster's
    /// own token
    #[arg(long, value_delimiter = ',', value_parser = ["control", "host", "gateway"])]
    roles: Vec<String>,
    /// List the tokens that have not expired, and make none
    #[arg(long, conflicts_with_all = ["ttl", "uses", "roles", "withdraw"])]
    list: bool,
    /// Withdraw the token with this id, and make none
    #[arg(long, value_name = "ID", conflicts_with_all = ["ttl", "uses", "roles"])]
    withdraw: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl JoinToken {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        if self.list {
            let all = client.get(TOKENS, ANSWER_WITHIN).await?;
            return self.output.print(all, |all: &Vec<_>| show::join_tokens(all));
        }
        if let Some(id) = &self.withdraw {
            client.remove_join_token(id).await?;
            return Ok(ExitCode::SUCCESS);
        }
        // An older gateway refuses a request that names roles.
        let made = if self.roles.is_empty() {
            client.add_join_token(self.ttl, self.uses).await?
        } else {
            let wanted = json!({"seconds": self.ttl.as_secs(), "uses": self.uses, "roles": self.roles});
            show::understood(client.post(TOKENS, &wanted, ANSWER_WITHIN).await?)?
        };
        eprintln!(
            "The token expires at {}. On the new machine, put it into {TOKEN_VARIABLE} and run: nbos node NAME --join {}",
            made.expires, made.address
        );
        self.output
            .print(json!(made), |made: &client::JoinToken| format!("{}\n", made.token))
    }
}
