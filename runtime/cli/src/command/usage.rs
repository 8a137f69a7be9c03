//! `nbos usage`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::json;

use super::target::Target;
use crate::client::{Client, MeasuredUsage, UsageQuery};
use crate::show::{self, Holder};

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
        if self.records {
            let records = json!(client.usage_records(&query).await?);
            return self.output.print(records, |all: &Vec<_>| show::records(all));
        }
        let usage = client.measured_usage(&self.by, &query).await?;
        if self.hours {
            return self.output.print(json!(usage), show::usage_in_hours);
        }
        let kernels = if self.by == "kernel" {
            holders(&client, &usage, &query).await?
        } else {
            BTreeMap::new()
        };
        self.output.print(json!(usage), |usage: &MeasuredUsage| {
            let minute = |time: &str| time.get(..16).unwrap_or(time).replace('T', " ");
            let since = query
                .since
                .as_ref()
                .map_or_else(|| "the cluster's first day".to_owned(), |_| minute(&usage.since));
            // Scripts expect the table alone on standard output.
            eprintln!("from {since} until {} UTC", minute(&usage.until));
            show::usage(usage, &kernels)
        })
    }
}

/// The records of leases still know the user of a kernel that has ended.
async fn holders(
    client: &Client,
    usage: &MeasuredUsage,
    query: &UsageQuery,
) -> anyhow::Result<BTreeMap<String, Holder>> {
    let mut all = BTreeMap::new();
    for kernel in client.cluster_kernels().await? {
        let notebook = kernel.notebook.map(|it| it.path).unwrap_or_default();
        all.insert(
            kernel.id,
            Holder {
                user: kernel.owner,
                notebook,
            },
        );
    }
    if usage.rows.iter().any(|row| !all.contains_key(&row.held.name)) {
        for record in client.usage_records(query).await? {
            all.entry(record.kernel).or_insert_with(|| Holder {
                user: record.user,
                notebook: "(ended)".to_owned(),
            });
        }
    }
    Ok(all)
}
