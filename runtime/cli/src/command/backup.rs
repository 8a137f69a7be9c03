//! `nbos backup`.

use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

use nbos_backup::{Repository, Reuse};
use nbos_protocol::internal::ErrorCode;
use tokio::time::MissedTickBehavior;

use super::describe;
use super::target::Target;
use crate::show::backup::{Spinner, listed, taken, verified};

/// Copy a running cluster to a directory or to S3
///
/// The backup has the sessions, the people with their tokens and usage, the packages, the notebooks and their files.
/// Cells go on meanwhile. Only what the place does not have yet is copied. `nbos restore` brings a backup back.
#[derive(Debug, clap::Args)]
pub(super) struct Backup {
    /// Directory on this machine, or s3://BUCKET/PREFIX
    place: String,
    /// Keep running, and take a backup at this interval, such as 12h
    #[arg(long, value_name = "TIME", value_parser = interval)]
    every: Option<Duration>,
    /// Afterwards, delete all but the newest N backups
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Copy everything again, which replaces damaged chunks
    #[arg(long)]
    full: bool,
    /// Take no backup, but read and check every byte of the newest one, or of the one with this name
    #[arg(long, value_name = "NAME", conflicts_with_all = ["every", "keep", "full"])]
    verify: Option<Option<String>>,
    /// Take no backup, but list those that the place has
    #[arg(long, conflicts_with_all = ["every", "keep", "full", "verify"])]
    list: bool,
    #[command(flatten)]
    target: Target,
}

impl Backup {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let repository = Repository::new(&self.place)?;
        if self.list {
            for name in repository.names().await? {
                println!("{}", listed(&name, &repository.backup(Some(&name)).await));
            }
        } else if let Some(name) = &self.verify {
            let backup = repository.backup(name.as_deref()).await?;
            let bytes = Spinner::during(async |say| repository.verify(&backup, say).await).await?;
            print!("{}", verified(&backup, bytes));
        } else if let Some(every) = self.every {
            let mut ticks = tokio::time::interval(every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                // The next backup may find the cluster or the disk back.
                if let Err(error) = self.once(&repository).await {
                    eprintln!("{}", describe(&error));
                }
            }
        } else {
            self.once(&repository).await?;
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn once(&self, repository: &Repository) -> anyhow::Result<()> {
        // A cluster that `nbos up` has started again may have other ports.
        let client = self.target.client()?;
        let reuse = if self.full { Reuse::Nothing } else { Reuse::Unchanged };
        let taking = Spinner::during(async |say| nbos_backup::take(&client, repository, reuse, say).await);
        let (backup, written) = taking.await?;
        print!("{}", taken(&backup, written));
        if let Some(keep) = self.keep {
            for name in repository.prune(keep).await? {
                println!("deleted backup {name}");
            }
        }
        if backup.gaps.is_empty() {
            return Ok(());
        }
        let why = format!("backup {} lacks the parts above, and has all else", backup.name);
        Err(ErrorCode::BackupIncomplete.refusal(why).into())
    }
}

fn interval(text: &str) -> Result<Duration, String> {
    let every = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let (least, most) = (Duration::from_secs(1), Duration::from_secs(366 * 86_400));
    match (least..=most).contains(&every) {
        true => Ok(every),
        false => Err("the interval is between a second and a year".to_owned()),
    }
}
