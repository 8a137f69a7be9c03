//! `nbos environment`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use nbos_protocol::EnvironmentSpec;
use nbos_protocol::internal::ErrorCode;

use super::target::Target;
use crate::client::{Client, Environment as Record};
use crate::python::requirement_lines;
use crate::show::{self, MoveProgress, Output};

/// Between two looks at how far the hosts are.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Looks that may fail in a row: a gateway that restarts is back in a second.
const FAILURES: u32 = 10;

/// Add, list and remove Python environments
#[derive(Debug, clap::Args)]
pub(super) struct Environment {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    Add(Add),
    List(List),
    Remove(Remove),
}

/// Build an environment on every host and offer it to notebooks
///
/// The command returns when every reachable host has the environment.
#[derive(Debug, clap::Args)]
struct Add {
    /// Name of the kernelspec: letters, digits, `-` and `_`
    name: String,
    /// Packages to install, in pip's notation
    #[arg(long, value_name = "REQUIREMENT", num_args = 1.., required_unless_present_any = ["requirements", "path", "python"])]
    packages: Vec<String>,
    /// Requirements file. Files that it refers to must have the same path on every host
    #[arg(long, value_name = "FILE")]
    requirements: Option<PathBuf>,
    /// Use an existing interpreter, virtual environment or conda environment, which every host must have
    #[arg(long, value_name = "DIR", conflicts_with_all = ["packages", "requirements", "python"])]
    path: Option<PathBuf>,
    /// Version of Python, such as 3.12. Default: that of the cluster's own environment
    #[arg(long, value_name = "VERSION")]
    python: Option<String>,
    /// Name that front ends show
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    #[command(flatten)]
    target: Target,
}

/// List the environments and their state on each host
#[derive(Debug, clap::Args)]
struct List {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

/// Remove an added environment that no kernel uses
#[derive(Debug, clap::Args)]
struct Remove {
    /// Name of the environment
    name: String,
    #[command(flatten)]
    target: Target,
}

impl Environment {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::Add(add) => add.run().await,
            Action::List(list) => {
                let answer = list.target.client()?.admin("environments").await?;
                list.output.print(answer, |all: &Vec<Record>| show::environments(all))
            }
            Action::Remove(remove) => {
                remove.target.client()?.remove_environment(&remove.name).await?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

impl Add {
    async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let spec = EnvironmentSpec {
            display_name: self.display_name,
            interpreter: self.path.as_deref().map(absolute).transpose()?,
            packages: match &self.requirements {
                Some(file) => [self.packages, requirement_lines(file)?].concat(),
                None => self.packages,
            },
            python: self.python,
        };
        client.add_environment(&self.name, &spec).await?;
        let made = followed(&client, &self.name).await?;
        let failures: Vec<_> = show::failures(&made.hosts).collect();
        for (host, why) in &failures {
            eprintln!("the environment `{}` cannot be used on {host}: {why}", self.name);
        }
        if !failures.is_empty() {
            return Ok(ExitCode::FAILURE);
        }
        eprintln!("notebooks can choose `{}`", made.display_name);
        Ok(ExitCode::SUCCESS)
    }
}

/// The environment, once each host that answers has it or has failed.
async fn followed(client: &Client, name: &str) -> anyhow::Result<Record> {
    let mut progress = MoveProgress::new();
    let mut failures = 0;
    loop {
        match client.environments().await {
            Ok(all) => {
                failures = 0;
                let Some(record) = all.into_iter().find(|record| record.name == name) else {
                    let why = format!("the environment `{name}` was removed while it was being built");
                    return Err(ErrorCode::EnvironmentUnknown.refusal(why).into());
                };
                let is_over = |state: &str| matches!(state, "ready" | "failed");
                if !record.hosts.is_empty() && record.hosts.iter().all(|host| is_over(&host.state)) {
                    progress.finish();
                    return Ok(record);
                }
                progress.say(show::environment_states(&record.hosts));
            }
            Err(error) if failures >= FAILURES => return Err(error.into()),
            Err(_) => failures += 1,
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Hosts run in other directories.
fn absolute(path: &Path) -> anyhow::Result<String> {
    let path = std::path::absolute(path)?;
    let text = path.to_str().map(str::to_owned);
    let why = || format!("the path {} is not valid UTF-8", path.display());
    Ok(text.ok_or_else(|| ErrorCode::BadCommandLine.refusal(why()))?)
}
