//! `nbos usage`.

use std::process::ExitCode;

use serde_json::json;

use super::target::Target;
use crate::client::UsageQuery;
use crate::show;

/// Show GPU time, waiting time and cost
///
/// Admins see all users. Other users see only themselves.
#[derive(Debug, clap::Args)]
pub(super) struct Usage {
    /// What each row stands for
    #[arg(long, default_value = "user", value_parser = ["user", "group", "host", "gpu", "kernel"])]
    by: String,
    /// Start of the period: a time ago (7d, 12h), or a day or time in UTC (2026-12-01). Default: the cluster's first
    /// day
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// End of the period, in the same form. Default: now
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// Count only this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Print each lease as a line of CSV, which `nbos sim --trace` reads
    #[arg(long, conflicts_with = "by")]
    records: bool,
    /// Show times as H:MM:SS, and no column IN USE
    #[arg(long, conflicts_with = "records")]
    hours: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: show::Output,
}

impl Usage {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let query = UsageQuery {
            since: self.since,
            until: self.until,
            user: self.user,
        };
        let table = if self.hours { show::usage_in_hours } else { show::usage };
        match self.records {
            true => self
                .output
                .print(json!(client.usage_records(&query).await?), |all: &Vec<_>| {
                    show::records(all)
                }),
            false => self
                .output
                .print(json!(client.measured_usage(&self.by, &query).await?), table),
        }
    }
}
