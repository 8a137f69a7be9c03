//! `nbos share`.

use std::process::ExitCode;

use serde_json::json;

use super::kernel_id;
use super::target::Target;
use crate::client::Access;
use crate::show;

/// Let another user see a kernel's outputs, or run cells in it
///
/// Prints with whom the kernel is shared.
#[derive(Debug, clap::Args)]
pub(super) struct Share {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    id: String,
    /// The other user
    user: Option<String>,
    /// Also let the user run cells. This trusts them with your whole account, also after `--undo`
    #[arg(long, requires = "user")]
    run: bool,
    /// Stop sharing the kernel with this user
    #[arg(long, requires = "user", conflicts_with = "run")]
    undo: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: show::Output,
}

impl Share {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let id = kernel_id::resolve(&client, &self.id).await?;
        if let Some(user) = &self.user {
            let access = if self.run { Access::Run } else { Access::Read };
            client.share(&id, user, (!self.undo).then_some(access)).await?;
            if self.run {
                eprintln!(
                    "This trusts {user} with your whole account. Their cells can change your files, and install code that your pages run with your login. `--undo` does not take such changes back."
                );
            }
        }
        self.output.print(json!(client.shares(&id).await?), show::shares)
    }
}
