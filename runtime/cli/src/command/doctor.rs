//! `nbos doctor`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use nbos_node::internal::Config;

use super::start::{environment, python};
use crate::config::{FoundPorts, Ports, Source};
use crate::doctor::{Report, Trial, check_changes, idle_gpus};
use crate::state_dir::StateDir;

/// Test nbos on this machine's GPUs
///
/// Starts a temporary node on up to two GPUs that no other node or program uses, and lets notebooks take turns on them.
/// Prints the result of each check, and writes a report without secrets. Exits with 1 if a check failed, and with 3 if
/// there is no idle GPU or no torch.
#[derive(Debug, clap::Args)]
pub(super) struct Doctor {
    /// An interpreter that has torch. Default: the Python of the configuration
    #[arg(long, value_name = "PATH")]
    python: Option<PathBuf>,
    /// Configuration file, of which only the Python is used. Default: ./cluster.toml if it exists
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Write the report to this file
    #[arg(long, value_name = "FILE", default_value = "nbos-doctor.md")]
    report: PathBuf,
    /// MiB of tensors to move. Default: 2048, or less on a small GPU or host
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(32..))]
    size: Option<u32>,
    /// Seconds that each check may take
    #[arg(long, value_name = "SECONDS", default_value_t = 180, value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
    /// Also let the driver suspend a process, as `release = "checkpoint"` does
    #[arg(long)]
    suspend: bool,
}

impl Doctor {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let source = Source::find(self.config.as_deref());
        let config = Config::load_here(&source, &environment(), Ports::AsWritten, &mut FoundPorts::default())?;
        let within = Duration::from_secs(self.timeout.into());
        let mut report = Report::create(&self.report)?;
        let gpus = idle_gpus(&mut report, within).await;
        let dir = tempfile::TempDir::with_prefix("nbos-doctor-").context("cannot make a temporary directory")?;
        let state = StateDir::open(&dir.path().join("state"))?;
        // An error of pip may name an index with its password, so it does not go into the report.
        let python = python(&state, self.python.as_deref(), &config);
        check_changes(&mut report, python.as_ref().ok(), within).await;
        if !gpus.is_empty() {
            let trial = Trial {
                python: python?,
                work: state.root().with_file_name("work"),
                state,
                mib: self.size.map_or_else(|| Trial::usual_mib(&gpus), u64::from),
                gpus,
                within,
                suspends: self.suspend,
                inherited: environment(),
            };
            trial.run(&mut report).await?;
        }
        report.finish()
    }
}
