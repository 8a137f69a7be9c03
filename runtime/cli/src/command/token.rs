//! `nbos token`.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::json;

use super::target::Target;
use crate::client::NamedToken;
use crate::show;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Give people tokens of their own
#[derive(Debug, clap::Args)]
pub(super) struct Token {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Make a token for a user and print it; it cannot be shown again
    Add {
        /// The user's name
        user: String,
        /// The token's role. `proxy` is for a proxy that logs users in and names them in X-Forwarded-User, and
        /// `metrics` can only read /metrics
        #[arg(long, default_value = "user", value_parser = ["user", "admin", "proxy", "metrics"])]
        role: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: show::Output,
    },
    /// List the tokens, without their secrets
    List {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: show::Output,
    },
    /// Remove a token and close its connections; kernels and files stay
    Remove {
        /// A token's id, or a user's name to remove all their tokens
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

impl Token {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::Add {
                user,
                role,
                target,
                output,
            } => {
                let wanted = json!({"user": user, "role": role});
                let made = target
                    .client()?
                    .post("/api/cluster/tokens", &wanted, ANSWER_WITHIN)
                    .await?;
                output.print(made, |made: &NamedToken| {
                    format!("{}\n", made.token.as_deref().unwrap_or_default())
                })
            }
            Action::List { target, output } => output.print(json!(target.client()?.tokens().await?), |all: &Vec<_>| {
                show::tokens(all)
            }),
            Action::Remove { name, target } => {
                target.client()?.remove_token(&name).await?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}
