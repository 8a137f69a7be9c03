//! `nbos top`.

use std::process::ExitCode;

use super::target::Target;

/// Watch hosts, GPUs, kernels, waiting cells and the supervision tree in the terminal
///
/// The keys 1 to 4 choose the list, `/` filters it, and `q` ends. For the chosen row, `d` drains a host or ends its
/// drain, `h` hands a kernel over, `r` restarts an actor, and `l` shows the log.
#[derive(Debug, clap::Args)]
pub(super) struct Top {
    #[command(flatten)]
    target: Target,
}

impl Top {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        crate::top::run(self.target.client()?).await?;
        Ok(ExitCode::SUCCESS)
    }
}
