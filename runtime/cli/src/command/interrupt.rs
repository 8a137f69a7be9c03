//! `nbos interrupt` and `nbos shutdown`.

use std::process::ExitCode;

use super::kernel_id;
use super::target::Target;

/// Interrupt the running cell of a kernel; its variables stay
#[derive(Debug, clap::Args)]
pub(super) struct Interrupt {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    kernel: String,
    #[command(flatten)]
    target: Target,
}

/// End a kernel, and delete its variables and their history
#[derive(Debug, clap::Args)]
pub(super) struct Shutdown {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    kernel: String,
    #[command(flatten)]
    target: Target,
}

impl Interrupt {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        client
            .interrupt(&kernel_id::resolve(&client, &self.kernel).await?)
            .await?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Shutdown {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let id = kernel_id::resolve(&client, &self.kernel).await?;
        client.delete_kernel(&id).await?;
        eprintln!("kernel {id} has ended");
        Ok(ExitCode::SUCCESS)
    }
}
