//! A running process of a kernel or a zygote, however it was started.

use std::ffi::OsString;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use nbos_isolation::internal::Family;
use nbos_isolation::{Cgroup, Job, JobHandle, Offence, OutOfMemory, lineage};
use nbos_protocol::internal::ErrorCode;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::unix::AsyncFd;
use tokio::process::{Child, Command};

use crate::enclosure::Enclosure;
use crate::largest::Candidate;
use crate::process_dir::ProcessDir;
use crate::secrets::withhold;
use crate::sys::{peak_of_ended, watched};
use crate::zygote::Origin;

/// A killed process may hang in a driver; the helper gives up on it after ten seconds.
const GONE_WITHIN: Duration = Duration::from_secs(15);

/// Processes that are not isolated share the node's cgroup.
static CGROUP: LazyLock<Option<Cgroup>> = LazyLock::new(|| Cgroup::own().ok());

/// The command, variables and directory of a new process.
pub struct Program {
    pub argv: Vec<OsString>,
    /// On top of what it inherits; of two with one name the later counts.
    pub env: Vec<(OsString, OsString)>,
    pub cwd: Option<PathBuf>,
    /// The `AWS_…` credentials of this node's environment are its object store's.
    pub store_has_credentials: bool,
}

/// Dropping it kills the process and all that it has started.
pub struct Process {
    hold: Hold,
    remote: Remote,
    /// The zygote that knows its exit status.
    origin: Option<Origin>,
    status: Option<String>,
    killed: bool,
    candidate: Candidate,
}

enum Hold {
    Child(Child),
    /// Readable when the process has ended, also if its parent has changed by then.
    Forked(AsyncFd<OwnedFd>),
    Isolated(Job, Arc<Enclosure>),
}

/// Reaches a process while another task waits for its end.
#[derive(Clone)]
pub struct Remote {
    pid: u32,
    /// The node may not signal the process of another account.
    helper: Option<JobHandle>,
    /// Processes that the node's cgroup had lost for want of memory when this one last got work.
    kills_before: Arc<AtomicU64>,
}

impl Process {
    /// Starts it in the enclosure, or without one under the node's account. Its output goes to the log of `dir`.
    pub async fn start(
        mut program: Program,
        dir: &ProcessDir,
        enclosure: Option<&Arc<Enclosure>>,
    ) -> Result<Self, String> {
        crate::frameworks::add_defaults(&mut program.env, enclosure.map(|it| it.home()));
        if let Some(enclosure) = enclosure {
            let job = enclosure.start(program, dir).await?;
            return Ok(Self::new(job.pid(), Hold::Isolated(job, Arc::clone(enclosure))));
        }
        let (name, arguments) = program.argv.split_first().ok_or("its command is empty")?;
        let broken = |error: std::io::Error| format!("{} cannot be started: {error}", name.display());
        let mut command = Command::new(name);
        withhold(&mut command, program.store_has_credentials);
        command
            .args(arguments)
            .envs(program.env)
            .stdin(Stdio::null())
            .stdout(dir.log().map_err(broken)?)
            .stderr(dir.log().map_err(broken)?)
            .process_group(0)
            .kill_on_drop(true);
        if let Some(cwd) = program.cwd {
            command.current_dir(cwd);
        }
        let child = command.spawn().map_err(broken)?;
        Ok(Self::new(child.id().ok_or("it ended at once")?, Hold::Child(child)))
    }

    /// Takes charge of a process that this zygote has forked. A zygote keeps a process that ended until it is told to reap it, so the number
    /// is still that of its child; the helper does not take a user's zygote at its word.
    pub(crate) async fn adopt(&self, pid: u32) -> Result<Self, String> {
        if let Hold::Isolated(_, enclosure) = &self.hold {
            let job = enclosure.helper().adopt(self.id(), pid).await?;
            return Ok(Self::new(pid, Hold::Isolated(job, Arc::clone(enclosure))));
        }
        match lineage::hold(pid).and_then(watched) {
            Ok(process) => Ok(Self::new(pid, Hold::Forked(process))),
            Err(error) => {
                kill_group(pid.cast_signed());
                Err(format!("its end cannot be watched: {error}"))
            }
        }
    }

    fn new(pid: u32, hold: Hold) -> Self {
        let (helper, socket) = match &hold {
            Hold::Isolated(job, enclosure) => (Some(job.handle()), Some(enclosure.helper().socket.clone())),
            Hold::Child(_) | Hold::Forked(_) => {
                lineage::mark(pid);
                (None, None)
            }
        };
        let remote = Remote {
            pid,
            helper,
            kills_before: Arc::default(),
        };
        remote.gets_work();
        Self {
            hold,
            remote,
            origin: None,
            status: None,
            killed: false,
            candidate: Candidate::new(Family {
                kernel: pid,
                helper: socket,
            }),
        }
    }

    pub(crate) fn forked_by(mut self, origin: Origin) -> Self {
        self.origin = Some(origin);
        self
    }

    pub fn id(&self) -> u32 {
        self.remote.pid
    }

    pub fn remote(&self) -> Remote {
        self.remote.clone()
    }

    /// The socket of the helper that alone can kill it.
    pub(crate) fn helper(&self) -> Option<&std::path::Path> {
        match &self.hold {
            Hold::Isolated(_, enclosure) => Some(&enclosure.helper().socket),
            Hold::Child(_) | Hold::Forked(_) => None,
        }
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        match &mut self.hold {
            Hold::Child(child) => !matches!(child.try_wait(), Ok(None)),
            Hold::Forked(process) => has_exited(process.get_ref()),
            Hold::Isolated(job, _) => job.has_ended(),
        }
    }

    /// Returns when it has ended, and how. May be cancelled and called again.
    pub async fn wait(&mut self) -> String {
        if let Some(status) = &self.status {
            return status.clone();
        }
        let mut offence = None;
        let (mut status, mut memory) = match &mut self.hold {
            Hold::Child(child) => {
                if let Some(Ok(process)) = child.id().map(|pid| lineage::hold(pid).and_then(watched)) {
                    let _ = process.readable().await;
                }
                let had = child.id().and_then(peak_of_ended);
                (
                    child.wait().await.ok(),
                    self.remote.shortage().map(|memory| OutOfMemory { had, ..memory }),
                )
            }
            Hold::Forked(process) => {
                if let Err(error) = process.readable().await {
                    tracing::warn!(pid = self.remote.pid, %error, "end of a python process cannot be watched");
                }
                (None, self.remote.shortage())
            }
            Hold::Isolated(job, _) => match job.wait().await {
                Ok(ended) => {
                    offence = ended.offence;
                    (ended.status.map(ExitStatus::from_raw), ended.out_of_memory)
                }
                Err(why) => return why,
            },
        };
        if let Some(origin) = &self.origin
            && let Some(reaped) = origin.reap(self.id()).await
        {
            status = reaped.status.map(ExitStatus::from_raw);
            memory = memory.map(|memory| OutOfMemory {
                had: memory.had.or(reaped.peak),
                ..memory
            });
        }
        if let had @ Some(_) = self.candidate.ended_at() {
            memory = Some(OutOfMemory { had, limit: None });
        }
        let told = offence.map_or_else(|| describe(status, memory), describe_offence);
        self.status.insert(told).clone()
    }

    /// Ends it and all that it has started.
    pub async fn end(mut self) {
        if let Hold::Isolated(job, _) = &self.hold {
            job.kill();
        } else {
            let pid = self.id();
            kill_group(pid.cast_signed());
            self.killed = tokio::task::spawn_blocking(move || lineage::kill(&[pid])).await.is_ok();
        }
        if tokio::time::timeout(GONE_WITHIN, self.wait()).await.is_err() {
            tracing::warn!(pid = self.id(), "killed process is still there");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.remote.helper.is_none() && !self.killed {
            kill_group(self.id().cast_signed());
            lineage::kill(&[self.id()]);
        }
    }
}

impl Remote {
    /// Only an isolated process has a user who can be restrained.
    pub(crate) fn report_flood(&self) {
        if let Some(helper) = &self.helper {
            helper.report_flood();
        }
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// `SIGINT` to the process and to the subprocesses in its group.
    pub fn interrupt(&self) {
        match &self.helper {
            Some(helper) => helper.interrupt(),
            None => interrupt_group(self.pid.cast_signed()),
        }
    }

    /// A shortage of memory before this moment does not explain the end of the process.
    pub fn gets_work(&self) {
        if self.helper.is_none() {
            self.kills_before.store(kills(), Ordering::Relaxed);
        }
    }

    fn shortage(&self) -> Option<OutOfMemory> {
        (kills() > self.kills_before.load(Ordering::Relaxed)).then(OutOfMemory::default)
    }
}

/// The group has no other member than the Python process that leads it and what that started: nodes, guards, zygotes and other kernels
/// have groups of their own.
pub fn interrupt_group(pid: i32) {
    // It may have ended a moment ago.
    let _ = killpg(Pid::from_raw(pid), Signal::SIGINT);
}

/// Each Python process leads a group of its own; its subprocesses are in it.
pub fn kill_group(pid: i32) {
    // It may have ended a moment ago.
    let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
}

/// The descriptor of a process becomes readable when the process ends.
pub(crate) fn has_exited(process: &OwnedFd) -> bool {
    let process = PollFd::new(process.as_fd(), PollFlags::POLLIN);
    matches!(poll(&mut [process], PollTimeout::ZERO), Ok(1))
}

fn kills() -> u64 {
    CGROUP.as_ref().map_or(0, Cgroup::out_of_memory_kills)
}

/// Linux may have ended another process for want of memory, so a shortage explains only an end by `SIGKILL`.
fn describe(status: Option<ExitStatus>, memory: Option<OutOfMemory>) -> String {
    let is_killed = status.is_none_or(|status| status.signal() == Some(nix::libc::SIGKILL));
    let Some(OutOfMemory { had, limit }) = memory.filter(|_| is_killed) else {
        return status.map_or_else(
            || "its exit status is not known".to_owned(),
            |status| status.to_string(),
        );
    };
    let had = had.map(|bytes| format!(" at {} MiB", bytes >> 20)).unwrap_or_default();
    let limit = limit.map_or_else(
        || "its host had no more".to_owned(),
        |bytes| format!("all your kernels on a host may have {} MiB", bytes >> 20),
    );
    format!("{}: it ran out of memory{had}; {limit}", ErrorCode::OutOfMemory)
}

fn describe_offence(offence: Offence) -> String {
    match offence {
        Offence::NoLease { gpu } => format!(
            "{}: it used GPU {gpu} without a lease; ask for GPUs with %%gpu",
            ErrorCode::GpuWithoutLease
        ),
        Offence::FilledDisk { room } => format!(
            "{}: it was filling the disk, and the last {} MiB are kept for other users; delete files",
            ErrorCode::DiskReserveTaken,
            room >> 20
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_explains_a_kill_and_no_other_end() {
        let memory = Some(OutOfMemory {
            had: Some(3 << 20),
            limit: None,
        });
        let told = |status, memory| describe(Some(ExitStatus::from_raw(status)), memory);
        assert_eq!(
            told(9, memory),
            "NB0440: it ran out of memory at 3 MiB; its host had no more"
        );
        assert_eq!(told(9, None), "signal: 9 (SIGKILL)");
        assert_eq!(told(3 << 8, memory), "exit status: 3");
    }
}
