//! `nbos kernel`.

use std::process::ExitCode;

use super::kernel_id;
use super::target::Target;
use crate::show::{self, Output};

/// Show a kernel's replicas and its pinned variables
#[derive(Debug, clap::Args)]
pub(super) struct Kernel {
    /// The kernel: its notebook's name, its id, or the beginning of the id
    id: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl Kernel {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let id = kernel_id::resolve(&client, &self.id).await?;
        let answer = client.admin(&format!("kernels/{id}")).await?;
        let unchecked = super::gaps::tell(&client, &id, None).await.unchecked_line();
        self.output.print(answer, |kernel| {
            show::kernel(kernel) + unchecked.as_deref().unwrap_or_default()
        })
    }
}
