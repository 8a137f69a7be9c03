//! `nbos upgrade`. Each look finds the next step from the cluster alone, so the command can be ended and repeated at any time.

use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use nbos_node::internal::reported_version;
use nbos_protocol::internal::ErrorCode;
use nbos_protocol::{Level, NodeName, NodeReport, Versions};
use serde_json::json;

use super::departure::Departure;
use super::drain::is_final;
use super::target::Target;
use crate::client::{Client, Error, Kernel};
use crate::show::{self, MoveProgress, Output};

/// The pause between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A node that is down for so long is not just restarting. An earlier run may have stopped it.
const DOWN_FOR: Duration = Duration::from_secs(10);

/// Bring the nodes to the version of this program, one after the other
///
/// For each node, the command waits until its running cells have ended and the others can do without it. Then it has
/// the node restarted, and waits until it is back. You can end the command and repeat it at any time.
#[derive(Debug, clap::Args)]
pub(super) struct Upgrade {
    /// Shell command that installs the new version on a node and restarts it, with `{name}` replaced. Without it, you
    /// are asked to do that
    #[arg(long, value_name = "COMMAND")]
    run: Option<String>,
    /// The level that the nodes are to reach, if `[upgrade] hold_level` holds them back
    #[arg(long, value_name = "N", default_value_t = Level::NEWEST.0)]
    level: u16,
    /// The longest wait for a node or a replica, in seconds. The wait for a running cell has no end
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    within: u64,
    /// Only show the versions and levels
    #[arg(long, conflicts_with = "run")]
    status: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: Output,
}

/// The result of one look.
enum Step {
    /// The cluster is not ready for the next step, for this reason.
    Wait(String),
    /// Cells have to leave the next node first, which may take any time.
    Cells(String),
    /// The node can restart. It has this process now, unless it is down.
    Restart(NodeName, Option<u64>),
    Done(Versions),
}

/// The memory of one run. A new run needs none of it.
#[derive(Default)]
struct Course {
    /// The node that was asked to restart, and its process before.
    restarting: Option<(NodeName, Option<u64>)>,
    /// The node that does not answer, and since when.
    down: Option<(NodeName, Instant)>,
    leaving: Option<(NodeName, Departure)>,
}

impl Upgrade {
    pub(super) async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.target.client()?;
        let versions = client.versions().await?;
        if self.status {
            return self.output.print(json!(versions), show::versions);
        }
        if versions.level > Level::NEWEST {
            return Err(stopped("the cluster is newer than this program"));
        }
        let (mut course, mut progress) = (Course::default(), MoveProgress::new());
        let mut waits_since = Instant::now();
        loop {
            let step = match self.look(&client, &mut course).await {
                // A gateway restarts too.
                Err(error) if error.downcast_ref().is_some_and(|error: &Error| !is_final(error)) => {
                    Step::Wait(format!("a gateway: {error}"))
                }
                step => step?,
            };
            match step {
                Step::Wait(reason) if waits_since.elapsed().as_secs() >= self.within => {
                    return Err(stopped(&format!("{} s have passed waiting for {reason}", self.within)));
                }
                Step::Wait(reason) => progress.say(format!("waiting for {reason}")),
                Step::Cells(reason) => {
                    progress.say(reason);
                    waits_since = Instant::now();
                }
                Step::Restart(node, process) => {
                    progress.finish();
                    self.restart(&node)?;
                    course = Course::default();
                    course.restarting = Some((node, process));
                    (progress, waits_since) = (MoveProgress::new(), Instant::now());
                }
                Step::Done(versions) => {
                    progress.finish();
                    return self.output.print(json!(versions), show::versions);
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn look(&self, client: &Client, course: &mut Course) -> anyhow::Result<Step> {
        let versions = client.versions().await?;
        if let Some((node, before)) = &course.restarting {
            match versions.nodes.get(node) {
                Some(Some(report)) if Some(report.incarnation) != *before && !self.is_new(report) => {
                    let NodeReport { version, level, .. } = report;
                    return Err(stopped(&format!(
                        "{node} came back with version {version} and level {level}"
                    )));
                }
                Some(report) if !report.as_ref().is_some_and(|report| self.is_new(report)) => {
                    return Ok(Step::Wait(format!("{node} to come back")));
                }
                Some(_) | None => course.restarting = None,
            }
        }
        let silent = versions.nodes.iter().filter(|(_, report)| report.is_none());
        let silent: Vec<_> = silent.map(|(node, _)| node).collect();
        course.down.take_if(|(node, _)| silent != [&*node]);
        if let [node, more @ ..] = &silent[..] {
            let (_, since) = course.down.get_or_insert_with(|| ((*node).clone(), Instant::now()));
            return Ok(
                match more.is_empty() && self.run.is_some() && since.elapsed() >= DOWN_FOR {
                    true => Step::Restart((*node).clone(), None),
                    false => Step::Wait(format!("{node}, which does not answer")),
                },
            );
        }
        let mut reports = versions
            .nodes
            .iter()
            .filter_map(|(node, it)| Some((node, it.as_ref()?)));
        let Some((node, report)) = reports.find(|(_, report)| !self.is_new(report)) else {
            return Ok(match versions.level.0 >= self.level {
                true => Step::Done(versions),
                false => Step::Wait(format!("the cluster to reach level {}", self.level)),
            });
        };
        let is_host = match client.pause(node.as_str()).await {
            Err(error) if error.status() == Some(404) => false,
            paused => paused.map(|()| true)?,
        };
        let kernels = client.cluster_kernels().await?;
        course.leaving.take_if(|(leaving, _)| leaving != node);
        let new = || (node.clone(), Departure::from(node.as_str()));
        let (_, departure) = course.leaving.get_or_insert_with(new);
        Ok(match (lacking(&kernels, node), departure.obstacle(&kernels)) {
            (Some(replica), _) => Step::Wait(replica),
            (None, Some(cells)) if is_host => Step::Cells(cells),
            (None, _) => Step::Restart(node.clone(), Some(report.incarnation)),
        })
    }

    fn is_new(&self, report: &NodeReport) -> bool {
        report.version == reported_version(report.level) && report.level.0 >= self.level
    }

    fn restart(&self, node: &NodeName) -> anyhow::Result<()> {
        let Some(command) = &self.run else {
            eprintln!("restart {node} with version {} now", NodeReport::VERSION);
            return Ok(());
        };
        // The name comes from the gateway, and goes to a shell.
        if !node.is_usable() {
            return Err(stopped(&format!("{:?} is not a node's name", node.as_str())));
        }
        eprintln!("restarting {node}");
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(command.replace("{name}", node.as_str()));
        match shell
            .env_remove("NBOS_TOKEN")
            .stdout(Stdio::from(std::io::stderr()))
            .status()
        {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(stopped(&format!("the command for {node} failed ({status})"))),
            Err(error) => Err(stopped(&format!("the command for {node} cannot be started: {error}"))),
        }
    }
}

/// A replica that a kernel needs while `node` is away, and that does not answer yet.
fn lacking(kernels: &[Kernel], node: &NodeName) -> Option<String> {
    let is_there = |kernel: &&Kernel| kernel.replicas.iter().any(|replica| replica.host == node.as_str());
    kernels.iter().filter(is_there).find_map(|kernel| {
        let is_needed = |host: &str| host != node.as_str() && kernel.moves.iter().all(|moving| moving.to != host);
        let mut replicas = kernel.replicas.iter();
        let replica = replicas.find(|replica| replica.role == "joining" && is_needed(&replica.host))?;
        Some(format!("the replica of kernel {} on {}", kernel.id, replica.host))
    })
}

fn stopped(why: &str) -> anyhow::Error {
    ErrorCode::UpgradeStopped.refusal(why).into()
}
