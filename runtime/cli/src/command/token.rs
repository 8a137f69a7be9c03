//! `nbos token`.

use std::process::ExitCode;
use std::time::Duration;

use nbos_protocol::internal::ErrorCode;
use serde_json::json;

use super::target::Target;
use crate::client::{Client, Error, NamedToken};
use crate::show;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

const ALL: &str = "/api/cluster/tokens";
const OWN: &str = "/api/me/tokens";

/// Make and revoke tokens, for yourself or as an admin for others
#[derive(Debug, clap::Args)]
pub(super) struct Token {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Make a token for a user and print it; it cannot be shown again
    Add {
        /// The user's name. Default: a token of your own, which expires
        user: Option<String>,
        /// For a token of your own: the time after which it ends, up to 90d. Default: 30d
        #[arg(long, value_name = "TIME", conflicts_with = "role")]
        expires: Option<String>,
        /// For a token of your own: its purpose
        #[arg(long, value_name = "TEXT", conflicts_with = "role")]
        note: Option<String>,
        /// The token's role. `proxy` is for a proxy that logs users in and names them in X-Forwarded-User, and
        /// `metrics` can only read /metrics
        #[arg(long, default_value = "user", requires = "user", value_parser = ["user", "admin", "proxy", "metrics"])]
        role: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: show::Output,
    },
    /// List the tokens, without their secrets. Users see those that they have made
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
                expires,
                note,
                role,
                target,
                output,
            } => {
                let client = target.client()?;
                let has_terms = expires.is_some() || note.is_some();
                let given = match user {
                    // An admin's script with an empty variable must not hand out the admin's own token.
                    None if !has_terms && client.get(ALL, ANSWER_WITHIN).await.is_ok() => {
                        let code = ErrorCode::BadCommandLine;
                        eprintln!("error {code}: name a user, or add --expires for a token of your own");
                        return Ok(ExitCode::from(super::USAGE));
                    }
                    None => None,
                    Some(user) if has_terms && !is_caller(&client, &user).await? => {
                        let why = "--expires and --note are for a token of your own; leave the user's name out";
                        return Err(ErrorCode::BadCommandLine.refusal(why).into());
                    }
                    Some(_) if has_terms => None,
                    Some(user) => match client
                        .post(ALL, &json!({"user": user, "role": role}), ANSWER_WITHIN)
                        .await
                    {
                        Err(error) if needs_admin(&error) && role == "user" && is_caller(&client, &user).await? => None,
                        made => Some(made?),
                    },
                };
                let own = json!({"expires": expires, "note": note.unwrap_or_default()});
                let made = match given {
                    Some(made) => made,
                    None => client.post(OWN, &own, ANSWER_WITHIN).await?,
                };
                output.print(made, |made: &NamedToken| {
                    format!("{}\n", made.token.as_deref().unwrap_or_default())
                })
            }
            Action::List { target, output } => {
                let client = target.client()?;
                let listed = match client.get(ALL, ANSWER_WITHIN).await {
                    Err(error) if needs_admin(&error) => client.get(OWN, ANSWER_WITHIN).await?,
                    all => all?,
                };
                output.print(listed, |all: &Vec<_>| show::tokens(all))
            }
            Action::Remove { name, target } => {
                let client = target.client()?;
                match client.remove_token(&name).await {
                    Err(error) if needs_admin(&error) => client.remove_own_token(&name).await?,
                    removed => removed?,
                }
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

fn needs_admin(error: &Error) -> bool {
    error.status() == Some(403)
}

async fn is_caller(client: &Client, user: &str) -> Result<bool, Error> {
    Ok(client.get("/api/me", ANSWER_WITHIN).await?["identity"]["username"] == user)
}
