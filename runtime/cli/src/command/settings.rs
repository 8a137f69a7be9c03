//! `nbos settings`.

use std::process::ExitCode;

use nbos_protocol::NodeName;
use nbos_protocol::rules::Change;
use serde_json::{Value, json};

use super::target::Target;
use crate::show;

/// Show or change the limits, groups, prices and replicas of a running cluster
///
/// A part that you change here belongs to the cluster from then on. Its values in cluster.toml count again after `reset`.
#[derive(Debug, clap::Args)]
pub(super) struct Settings {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show the settings that count now, and where they come from
    Show(Common),
    /// Set limits: for each user, for one user, or for a group together
    Limit {
        /// For example `gpus=4` or `gpu_hours=none`. The other keys are `kernels`, `memory` and `stored_bytes`
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = limit)]
        limits: Vec<(String, Value)>,
        /// The user to whom the limits apply
        #[arg(long, conflicts_with = "group")]
        user: Option<String>,
        /// The group whose members share the limits
        #[arg(long)]
        group: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Set the members of a group; without members, remove the group
    Group {
        /// The group's name
        name: String,
        /// All its members
        members: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Set the price of one GPU for one hour
    Price {
        /// The price. Leave it out with --host to give that host the common price again
        #[arg(required_unless_present_any = ["host", "currency"], value_parser = price)]
        gpu_hour: Option<f64>,
        /// Set the price of this host only
        #[arg(long)]
        host: Option<String>,
        /// The currency that is shown beside costs
        #[arg(long)]
        currency: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Set the number of replicas of a kernel; kernels with fewer gain replicas
    Replicas {
        /// 1, 3 or 5
        count: usize,
        #[command(flatten)]
        common: Common,
    },
    /// Name the hosts that store sessions without keeping Python processes for them
    Witnesses {
        /// All such hosts
        hosts: Vec<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Let all settings follow cluster.toml again
    Reset(Common),
}

#[derive(Debug, clap::Args)]
struct Common {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: show::Output,
}

impl Settings {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let (change, common) = self.action.change();
        let client = common.target.client()?;
        let shown = match change {
            Some(change) => client.change_settings(&change).await?,
            None => client.settings().await?,
        };
        if let Some(warning) = shown.rules.warning() {
            eprintln!("warning {warning}");
        }
        common.output.print(json!(shown), show::settings)
    }
}

impl Action {
    fn change(self) -> (Option<Change>, Common) {
        let (change, common) = match self {
            Self::Show(common) => return (None, common),
            Self::Limit {
                limits,
                user,
                group,
                common,
            } => {
                let whose = [("user".to_owned(), json!(user)), ("group".to_owned(), json!(group))];
                (Change::Limits(whose.into_iter().chain(limits).collect()), common)
            }
            Self::Group { name, members, common } => (Change::Group { name, members }, common),
            Self::Price {
                gpu_hour,
                host,
                currency,
                common,
            } => (
                Change::Price {
                    host,
                    gpu_hour,
                    currency,
                },
                common,
            ),
            Self::Replicas { count, common } => (Change::Replicas(count), common),
            Self::Witnesses { hosts, common } => {
                let hosts = hosts.into_iter().map(NodeName::from);
                (Change::Witnesses(hosts.collect()), common)
            }
            Self::Reset(common) => (Change::Reset, common),
        };
        (Some(change), common)
    }
}

fn limit(text: &str) -> Result<(String, Value), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    let value = match value {
        "none" => Value::Null,
        number => Value::Number(
            number
                .replace('_', "")
                .parse()
                .map_err(|_| "expected a number or `none`")?,
        ),
    };
    Ok((key.to_owned(), value))
}

/// JSON has no word for infinity, which would arrive as no price.
fn price(text: &str) -> Result<f64, &'static str> {
    let price = text.parse().ok().filter(|price: &f64| price.is_finite());
    price.ok_or("expected a number")
}
