//! `nbos restore`.

use std::process::ExitCode;
use std::sync::Arc;

use nbos_backup::{Repository, restore, restore_kernel};
use nbos_protocol::internal::ErrorCode;

use super::target::Target;
use crate::show::backup::{Spinner, restored};

/// Fill a new, running cluster from a backup
///
/// The cluster must have no kernels and no named tokens. Its machines may have other names than those of the backup.
/// The whole backup is verified before anything is changed. If the command is cut off, run it again.
#[derive(Debug, clap::Args)]
pub(super) struct Restore {
    /// Directory on this machine, or s3://BUCKET/PREFIX
    place: String,
    /// Name of the backup, as `nbos backup --list` shows it. Default: the newest
    name: Option<String>,
    /// Bring back only the kernel whose id begins like this, into a cluster that is in use
    #[arg(long, value_name = "ID")]
    kernel: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl Restore {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let repository = Arc::new(Repository::new(&self.place)?);
        let (backup, client) = (repository.backup(self.name.as_deref()).await?, self.target.client()?);
        if let Some(kernel) = &self.kernel {
            let restoring =
                Spinner::during(async |say| restore_kernel(&client, &repository, &backup, kernel, say).await);
            println!("restored {} from backup {}", restoring.await?, backup.name);
            return Ok(ExitCode::SUCCESS);
        }
        let outcome = Spinner::during(async |say| restore(&client, &repository, &backup, say).await).await?;
        print!("{}", restored(&backup, &outcome));
        if outcome.failures.is_empty() {
            return Ok(ExitCode::SUCCESS);
        }
        let why =
            "the cluster did not take the parts above, and has all else; remove the causes and run the command again";
        Err(ErrorCode::RestoreRefused.refusal(why).into())
    }
}
