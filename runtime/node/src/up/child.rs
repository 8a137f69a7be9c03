//! One node's process: spawned, its output logged, restarted when it dies, ended on request.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nbos_private::RotatingFile;
use nbos_supervision::BackOff;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::log_file::{open_log, tail};
use crate::stop::Stop;

/// How long nodes may take to end after SIGTERM before they are killed; docker and systemd give the same or more.
const GRACE: Duration = Duration::from_secs(10);

/// How long a dead node's last output is waited for: it is there at once unless a process that left its group holds the pipe.
const LAST_WORDS: Duration = Duration::from_millis(100);
/// More than the longest error.
const LAST_BYTES: u64 = 3_000;

/// A node that cannot start is tried rarely enough to leave the machine usable, and often enough to notice a repair.
const BACK_OFF: BackOff = BackOff::from_millis(100, 5_000);
/// A node that ran this long was healthy, so its earlier deaths no longer count.
const HEALTHY: Duration = Duration::from_secs(30);

/// What one node is started with.
#[derive(Clone, Debug)]
pub(super) struct NodeProcess {
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<std::ffi::OsString>,
    pub(super) log: PathBuf,
    /// All its variables; without them it inherits those of this process.
    pub(super) environment: Option<BTreeMap<String, String>>,
}

/// Keeps a node running until `stop` fires; `started` hears of each new process id.
pub(super) async fn keep_running(node: NodeProcess, started: impl Fn(&str, u32), stop: Stop) {
    let log = match open_log(&node.log) {
        Ok(log) => Arc::new(Mutex::new(log)),
        Err(error) => {
            error!(node = node.name, path = %node.log.display(), %error, "cannot open the node's log");
            return;
        }
    };
    let mut deaths = 0;
    while !stop.has_fired() {
        let since = Instant::now();
        match spawn(&node, &log) {
            Ok((child, pid, errors)) => {
                info!(node = node.name, pid = pid.as_raw(), "node started");
                started(&node.name, pid.as_raw().unsigned_abs());
                let Some(status) = until_death(child, pid, &stop).await else {
                    return;
                };
                // Until what it said last is in its log.
                let _ = timeout(LAST_WORDS, errors).await;
                match last_words(&node.log, status) {
                    Some(why) => warn!(node = node.name, %status, why, "node ended, restarting it"),
                    None => warn!(node = node.name, pid = pid.as_raw(), %status, "node died, restarting it"),
                }
            }
            Err(error) => error!(node = node.name, %error, "cannot start the node"),
        }
        let pause = pause_after(since.elapsed(), &mut deaths);
        tokio::select! {
            () = sleep(pause) => {}
            () = stop.wait() => {}
        }
    }
}

/// Counts the death of a node that `ran` so long. The first restart in a row is at once.
fn pause_after(ran: Duration, deaths: &mut u32) -> Duration {
    *deaths = if ran >= HEALTHY { 1 } else { deaths.saturating_add(1) };
    deaths
        .checked_sub(2)
        .map_or(Duration::ZERO, |earlier| BACK_OFF.pause(earlier))
}

/// Why a node ended that did so by itself; one that was killed had nothing to say.
fn last_words(log: &Path, status: ExitStatus) -> Option<String> {
    status.code()?;
    let end = tail(log, LAST_BYTES);
    end.lines().last().map(str::to_owned)
}

/// The process, and the task that copies its standard error.
fn spawn(node: &NodeProcess, log: &Arc<Mutex<RotatingFile>>) -> io::Result<(Child, Pid, JoinHandle<()>)> {
    let mut command = Command::new(&node.program);
    if let Some(environment) = &node.environment {
        command.env_clear().envs(environment);
    }
    let mut child = command
        // What process listings show; the path may be a link of the kernel's.
        .arg0("nbos")
        .args(&node.arguments)
        // The node reads it from its file: what is in its environment, every process that it starts can see.
        .env_remove("NBOS_TOKEN")
        // Never written to: its end tells the node that this process is gone, `kill -9` included.
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // A group of its own: Ctrl-C reaches this process alone, which then ends the nodes in order; and what user code
        // left running can be ended with its node.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let pid = child.id().ok_or_else(|| io::Error::other("ended while it started"))?;
    if let Some(stdout) = child.stdout.take() {
        nbos_supervision::spawn(copy(stdout, log.clone()));
    }
    let stderr = child
        .stderr
        .take()
        .ok_or_else(|| io::Error::other("no standard error"))?;
    let errors = nbos_supervision::spawn(copy(stderr, log.clone()));
    Ok((child, Pid::from_raw(pid.cast_signed()), errors))
}

/// How it died; `None` when it was asked to.
async fn until_death(mut child: Child, pid: Pid, stop: &Stop) -> Option<ExitStatus> {
    // `wait` would close it, and with it tell the node that we are gone.
    let stdin = child.stdin.take();
    let died = tokio::select! {
        status = child.wait() => Some(status.unwrap_or_default()),
        () = stop.wait() => None,
    };
    if died.is_none() {
        let _ = kill(pid, Signal::SIGTERM);
        tokio::select! {
            _ = child.wait() => {}
            () = stop.hurried() => {}
        }
        // The end of its input tells a node not to wait for its cells.
        drop(stdin);
        if timeout(GRACE, child.wait()).await.is_err() {
            warn!(pid = pid.as_raw(), "node ignored SIGTERM, killing it");
            let _ = child.kill().await;
        }
    }
    // Whatever is left of its group: Python children of a node that was killed, processes that user code started.
    let _ = killpg(pid, Signal::SIGKILL);
    died
}

/// Ends when the last holder of the pipe's other end is gone, which may be a child of a node that is already dead.
async fn copy(mut from: impl AsyncRead + Unpin, log: Arc<Mutex<RotatingFile>>) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        // A full disk must not stop the node by filling its pipe: what cannot be written is dropped.
        let _ = log.lock().append(&buffer[..read]);
    }
}

#[cfg(test)]
#[path = "child_tests.rs"]
mod tests;
