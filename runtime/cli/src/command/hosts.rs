//! `nbos hosts`.

use std::process::ExitCode;

use nbos_protocol::health::Summary;

use super::target::Target;
use crate::client::Host;
use crate::show::{self, Output};

/// List hosts, their GPUs and who holds them
#[derive(Debug, clap::Args)]
pub(super) struct Hosts {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

impl Hosts {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let (answer, status) = tokio::join!(client.admin("hosts"), client.admin("status"));
        let answer = answer?;
        let holders = show::Holders::of(&answer);
        let shown = self
            .output
            .print(answer, |list: &Vec<Host>| show::hosts(list, &holders));
        // A gateway of an older version has no status.
        let status: Summary = status.ok().and_then(|it| show::understood(it).ok()).unwrap_or_default();
        for problem in status.problems.iter().filter(|problem| problem.critical) {
            eprintln!("{} `nbos status` says more.", problem.cause);
        }
        shown
    }
}
