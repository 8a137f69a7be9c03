//! Hosts as jobs of Slurm. A job is known by its name alone, so the next leader finds it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nbos_protocol::NodeName;
use nbos_scheduler::internal::Obstacle;
use nbos_scheduler::{HostProvider, NAME_PREFIX, Provided, ProviderFuture};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::{Outcome, pending};
use crate::config::Config;

const SCRIPT: &str = include_str!("slurm.sh");

/// The pause between two questions about a job. Sites ask their users not to call `squeue` in a tight loop.
const POLL: Duration = Duration::from_secs(3);

/// Two jobs may share a machine, so each of so many hosts in a row has a port of its own.
const PORTS: u64 = 256;

/// The seconds that a job needs for its stop besides `stop_grace`: 100 for the node, and one round of `stop_in_time` in the script.
const STOP_TAKES: u32 = 160;

/// Parts of the reasons for which a job stays queued although machines are free.
const HELD: [&str; 8] = [
    "BadConstraints",
    "Held",
    "held",
    "Invalid",
    "PartitionConfig",
    "PartitionNodeLimit",
    "PartitionTimeLimit",
    "PerJob",
];

pub(super) struct Jobs {
    cluster: String,
    options: Vec<String>,
    /// The script of every job, which takes the host's name and its port as arguments.
    script: String,
    first_port: u16,
    /// The ids of the jobs that this node has submitted and has not seen running.
    submitted: Mutex<BTreeMap<NodeName, String>>,
}

impl HostProvider for Jobs {
    fn start<'a>(&'a self, host: &'a NodeName, _: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(self.start_job(host))
    }

    fn stop<'a>(&'a self, host: &'a NodeName, _: SocketAddr) -> ProviderFuture<'a> {
        Box::pin(async move {
            self.submitted.lock().remove(host);
            run(
                "scancel",
                &[&self.name(host), &format!("--user={}", nix::unistd::getuid())],
                "",
            )
            .await?;
            Ok(Provided::Done)
        })
    }

    fn has_queue(&self) -> bool {
        true
    }
}

impl Jobs {
    pub(super) fn new(config: &Config, state: &Path, takes_files: bool) -> std::io::Result<Self> {
        let slurm = &config.slurm;
        let quoted = |text: &str| shlex::try_quote(text).map(String::from).map_err(std::io::Error::other);
        let program = slurm.program.clone().map_or_else(std::env::current_exe, Ok)?;
        let secret = slurm.secret_file.clone().unwrap_or_else(|| state.join("secrets/mesh"));
        let stop_before = config.cells.stop_grace.saturating_add(STOP_TAKES);
        let warned_before = slurm.drain_before.max(stop_before.try_into().unwrap_or(u16::MAX));
        let values = [
            ("configuration", config.text.as_str()),
            ("notebooks", &std::env::current_dir()?.to_string_lossy()),
            ("program", &program.to_string_lossy()),
            ("secret", &secret.to_string_lossy()),
            ("stop_before", &stop_before.to_string()),
            ("takes_files", &takes_files.to_string()),
            ("warned_before", &warned_before.to_string()),
        ]
        .map(|(name, value)| quoted(value).map(|value| format!("{name}={value}\n")));
        let values: String = values.into_iter().collect::<Result<_, _>>()?;
        let mut options = vec![format!("--signal=B:USR1@{warned_before}")];
        options.extend(slurm.options.iter().cloned());
        Ok(Self {
            cluster: config.cluster.name.clone(),
            options,
            script: format!("#!/bin/bash\n{}\n{values}{SCRIPT}", slurm.prologue),
            first_port: config.scheduler.hosts.options.mesh.port(),
            submitted: Mutex::default(),
        })
    }

    async fn start_job(&self, host: &NodeName) -> Outcome {
        let listed = run(
            "squeue",
            &[&self.name(host), "--me", "--noheader", "--format=%T %B %r"],
            "",
        )
        .await?;
        match listed.split_whitespace().collect::<Vec<_>>()[..] {
            ["RUNNING", machine, ..] => {
                self.submitted.lock().remove(host);
                Ok(Provided::At(address(machine, self.port(host)).await?))
            }
            ["PENDING", _, ref reason @ ..] if HELD.iter().any(|part| reason.concat().contains(part)) => {
                Err(Obstacle::Held(format!("Slurm holds its job back ({})", reason.join(" "))).into())
            }
            [] => {
                let ended = self.submitted.lock().get(host).cloned();
                if let Some(job) = ended {
                    return Err(ending(&job).await.into());
                }
                self.submit(host).await?;
                pending(POLL).await
            }
            _ => pending(POLL).await,
        }
    }

    async fn submit(&self, host: &NodeName) -> Outcome<()> {
        let name = format!("--job-name={}-{host}", self.cluster);
        // A job that is run again has lost its disk, and must come under a new name.
        let mut arguments = vec![
            name.as_str(),
            "--parsable",
            "--no-requeue",
            "--nodes=1",
            "--output=%x.log",
        ];
        arguments.extend(self.options.iter().map(String::as_str));
        let port = self.port(host).to_string();
        arguments.extend(["/dev/stdin", host.as_str(), &port]);
        let job = run("sbatch", &arguments, &self.script).await;
        let job = job.map_err(|error| Obstacle::Failed(error.to_string()))?;
        tracing::info!(%host, job = job.trim(), "job submitted");
        // The name of a cluster may follow the id.
        let id = job.trim().split(';').next().unwrap_or_default();
        self.submitted.lock().insert(host.clone(), id.to_owned());
        Ok(())
    }

    /// The option that picks a host's job.
    fn name(&self, host: &NodeName) -> String {
        format!("--name={}-{host}", self.cluster)
    }

    fn port(&self, host: &NodeName) -> u16 {
        let number: u64 = host.as_str().trim_start_matches(NAME_PREFIX).parse().unwrap_or(1);
        self.first_port
            .saturating_add((number.saturating_sub(1) % PORTS) as u16)
    }
}

/// Slurm remembers the end of a job for some minutes.
async fn ending(job: &str) -> Obstacle {
    let arguments = ["--jobs", job, "--states=all", "--noheader", "--format= (%T, %r)"];
    let how = run("squeue", &arguments, "").await.unwrap_or_default();
    Obstacle::Failed(format!("job {job} has ended before its node came up{}", how.trim_end()))
}

/// The IPv4 address at which Slurm itself reaches a machine, whose name may be in no DNS.
async fn address(machine: &str, port: u16) -> Outcome<SocketAddr> {
    let known = run(
        "sinfo",
        &["--noheader", "--Format=NodeAddr:256", "--nodes", machine],
        "",
    )
    .await?;
    let name = known.split_whitespace().next().unwrap_or(machine);
    let mut found = tokio::net::lookup_host((name, port)).await?;
    Ok(found
        .find(SocketAddr::is_ipv4)
        .ok_or_else(|| format!("{name} has no IPv4 address"))?)
}

/// Gives the standard output of a command of Slurm. The scheduler ends a call that takes too long.
async fn run(program: &str, arguments: &[&str], input: &str) -> Outcome<String> {
    let mut command = Command::new(program);
    // A job inherits the environment of `sbatch`, but has neither this node's rights nor its place.
    for variable in ["NBOS_TOKEN", "NBOS_JOIN_TOKEN", "NBOS_MACHINE", "NBOS_ZONE"] {
        command.env_remove(variable);
    }
    command.args(arguments).kill_on_drop(true);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that does not read says why below.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let ended = child.wait_with_output().await?;
    match ended.status.success() {
        true => Ok(String::from_utf8_lossy(&ended.stdout).into_owned()),
        false => Err(format!("{program}: {}", String::from_utf8_lossy(&ended.stderr).trim()).into()),
    }
}
