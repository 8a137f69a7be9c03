//! `nbos user`.

use std::process::ExitCode;
use std::time::Duration;

use super::target::Target;
use crate::show;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Shut a person out, or give a name to an account of the provider
#[derive(Debug, clap::Args)]
pub(super) struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the users, with their accounts at the provider
    List {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: show::Output,
    },
    /// Refuse a user at all gateways, and end their logins and connections; kernels and files stay
    Block(Named),
    /// Let a blocked user log in again
    Unblock(Named),
    /// Give a name, with its files and kernels, to an account of the OpenID provider
    Bind {
        #[command(flatten)]
        user: Named,
        /// The account's claim `sub`, which a refused login shows
        #[arg(allow_hyphen_values = true)]
        subject: String,
    },
    /// Give a name, with its files and kernels, to the next account that logs in with it
    Unbind(Named),
}

#[derive(Debug, clap::Args)]
struct Named {
    /// The user's name
    name: String,
    #[command(flatten)]
    target: Target,
}

impl User {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::List { target, output } => {
                let all = target.client()?.get("/api/cluster/users", ANSWER_WITHIN).await?;
                return output.print(all, |all: &Vec<_>| show::users(all));
            }
            Action::Block(user) => user.target.client()?.block_user(&user.name).await?,
            Action::Unblock(user) => user.target.client()?.unblock_user(&user.name).await?,
            Action::Bind { user, subject } => user.target.client()?.bind_user(&user.name, Some(&subject)).await?,
            Action::Unbind(user) => user.target.client()?.bind_user(&user.name, None).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}
