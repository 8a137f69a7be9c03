//! `nbos member`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use nbos_protocol::internal::ErrorCode;
use serde_json::json;

use super::target::Target;
use crate::client::{Client, Error, Left};
use crate::show::{self, MoveProgress, Output};

/// The pause between two looks at a removal.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// The command gives up when the cluster does not answer for this long, or when no replica can move. The time hides the restart of a node.
const PATIENCE: Duration = Duration::from_secs(30);

/// An empty node waits this long at most for the other hosts to fetch its files, and for the control nodes to let it go.
const LAST_STEPS_WITHIN: Duration = Duration::from_secs(600);

/// List, add and remove the nodes of a running cluster
#[derive(Debug, clap::Args)]
pub(super) struct Member {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the nodes with their addresses and roles
    List {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: Output,
    },
    /// Add a node that has the cluster's secrets and cluster.toml, or change a member
    ///
    /// For a member that is being removed, the command stops the removal. A machine without the secrets uses
    /// `nbos node --join` instead.
    Add {
        /// Name of the node
        name: String,
        /// Address at which other nodes reach it. A new member needs one
        #[arg(long, value_name = "ADDRESS")]
        mesh: Option<String>,
        /// Make it a control node
        #[arg(long)]
        control: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Move everything away from a node, and remove it from the cluster
    ///
    /// The node may be running or dead. The command returns when it is removed. If you stop the command, the removal goes on.
    Remove {
        /// Name of the node
        name: String,
        #[command(flatten)]
        target: Target,
    },
}

impl Member {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        match self.action {
            Action::List { target, output } => output.print(json!(target.client()?.members().await?), show::members),
            Action::Add {
                name,
                mesh,
                control,
                target,
            } => {
                let client = target.client()?;
                match control {
                    true => client.add_control_node(&name, mesh.as_deref()).await?,
                    false => client.add_member(&name, mesh.as_deref()).await?,
                }
                println!("node {name} is a member");
                Ok(ExitCode::SUCCESS)
            }
            Action::Remove { name, target } => {
                remove(&target.client()?, &name).await?;
                println!("node {name} is removed");
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

async fn remove(client: &Client, name: &str) -> anyhow::Result<()> {
    let mut progress = MoveProgress::new();
    let (mut answered, mut moved, mut has_begun) = (Instant::now(), Instant::now(), false);
    loop {
        match client.remove_member(name).await {
            Ok(removal) if removal.removed => {
                progress.finish();
                return Ok(());
            }
            Ok(removal) => {
                (answered, has_begun) = (Instant::now(), true);
                if !removal.left.iter().all(Left::stays) {
                    moved = Instant::now();
                }
                let (patience, why) = match removal.left.first() {
                    Some(left) => (PATIENCE, left.why.as_deref().unwrap_or("replicas are moving")),
                    None => (LAST_STEPS_WITHIN, "files or votes are moving"),
                };
                if moved.elapsed() > patience {
                    let why = format!("node {name} is not removed yet, and the cluster goes on trying: {why}");
                    return Err(ErrorCode::MemberNeeded.refusal(why).into());
                }
                progress.say(format!("replicas still on {name}: {}; {why}", removal.left.len()));
            }
            Err(error) if matches!(error.status(), Some(400..=499)) => return Err(error.into()),
            Err(error @ Error::Unreachable { .. }) if !has_begun => return Err(error.into()),
            Err(error) if answered.elapsed() > PATIENCE => return Err(error.into()),
            Err(_) => {}
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
