//! The processes that the helper has started. Each has a cgroup below that of its tenant, and all in that cgroup ends with it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;

use super::disks::Disk;
use super::enter::{Plan, entrance};
use super::sandbox;
use crate::cgroup::Cgroup;
use crate::lineage::{hold, offer_to_oom_killer};
use crate::protocol::{Ended, FLOOD, INTERRUPT, Level, Offence, OutOfMemory, Tenant, line};

/// A start takes milliseconds, but shares the processor with all that its user runs.
const START_WITHIN: Duration = Duration::from_secs(15);
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// Bytes of the reason why a start failed.
const MAX_WHY: u64 = 4_096;

pub(super) struct Jobs {
    users: Cgroup,
    /// The lock also keeps one thread from removing a tenant's cgroup while another makes a job there.
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    running: BTreeMap<u32, Entry>,
    /// The hosts and users whose floods of outputs were reported since the last look.
    floods: BTreeSet<(String, String)>,
    made: u64,
    closed: bool,
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) tenant: Tenant,
    pub(super) cgroup: Cgroup,
    /// None where no reserve is kept.
    pub(super) disk: Option<Disk>,
    offence: Option<Offence>,
}

pub(super) struct Job<'a> {
    pid: u32,
    /// Readable when the job's process has ended.
    process: OwnedFd,
    level: Option<Level>,
    slot: Slot<'a>,
}

/// The cgroup of a job. Dropping it ends what is in it.
struct Slot<'a> {
    jobs: &'a Jobs,
    tenant: Tenant,
    cgroup: Cgroup,
    child: Option<Child>,
}

impl Jobs {
    pub(super) fn new(users: Cgroup) -> Self {
        Self {
            users,
            table: Mutex::default(),
        }
    }

    pub(super) fn start(&self, plan: &Plan) -> io::Result<Job<'_>> {
        let mut slot = self.slot(&plan.start.tenant)?;
        let (mut ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(START_WITHIN))?;
        ours.set_write_timeout(Some(START_WITHIN))?;
        let first = slot.child.insert(entrance().stdin(OwnedFd::from(theirs)).spawn()?).id();
        let process = hold(first)?;
        slot.cgroup.add(first)?;
        offer_to_oom_killer(first);
        ours.write_all(&line(plan)?)?;
        ours.shutdown(Shutdown::Write)?;
        // The other end closes without a word when the program runs.
        let mut why = String::new();
        if ours.take(MAX_WHY).read_to_string(&mut why)? > 0 {
            return Err(io::Error::other(why));
        }
        let pid = match plan.start.level {
            Level::Sandbox => program_below(first, &process),
            Level::None | Level::User => first,
        };
        tracing::info!(
            user = plan.start.tenant.user,
            uid = plan.user.uid,
            pid,
            "process started"
        );
        let reserve = Some(plan.start.tenant.limits.disk_reserve).filter(|bytes| *bytes > 0);
        let disk = reserve.map(|bytes| Disk::of(&plan.start.home, bytes)).transpose()?;
        Ok(slot.runs(pid, process, Some(plan.start.level), disk))
    }

    /// The number comes from a zygote, which its user controls.
    pub(super) fn adopt(&self, parent: u32, pid: u32) -> io::Result<Job<'_>> {
        let Entry {
            tenant, cgroup, disk, ..
        } = self.find(parent)?;
        let slot = self.slot(&tenant)?;
        let process = hold(pid)?;
        if pid == parent || !cgroup.members().contains(&pid) || has_ended(&process) {
            return Err(io::Error::other(format!(
                "process {pid} was not forked by job {parent}"
            )));
        }
        slot.cgroup.add(pid)?;
        Ok(slot.runs(pid, process, None, disk))
    }

    pub(super) fn kill(&self, pid: u32) -> io::Result<()> {
        self.find(pid).map(|entry| entry.cgroup.kill())
    }

    pub(super) fn signal(&self, pid: u32, signal: rustix::process::Signal) -> io::Result<()> {
        self.find(pid).map(|entry| entry.cgroup.signal(signal))
    }

    /// A process that is not in the job gets no signal.
    pub(super) fn signal_member(&self, job: u32, pid: u32, signal: rustix::process::Signal) -> io::Result<()> {
        self.find(job)
            .map(|entry| entry.cgroup.signal_each(&BTreeSet::from([pid]), signal))
    }

    pub(super) fn listener(&self, pid: u32, port: u16) -> Option<crate::Listener> {
        let job = self.find(pid).ok()?;
        crate::Listener::among(|| job.cgroup.members(), port)
    }

    /// Ends the job that a process belongs to.
    pub(super) fn evict(&self, pid: u32, gpu: u32) -> io::Result<()> {
        let found = self
            .all()
            .into_iter()
            .find(|(_, entry)| entry.cgroup.members().contains(&pid));
        let (job, _) = found.ok_or_else(|| io::Error::other(format!("process {pid} is in no job of the helper")))?;
        self.stop(job, Offence::NoLease { gpu });
        Ok(())
    }

    /// Ends a job, and tells its node why.
    pub(super) fn stop(&self, job: u32, offence: Offence) {
        let noted = self.table.lock().running.get_mut(&job).map(|entry| {
            entry.offence.get_or_insert(offence);
            entry.clone()
        });
        if let Some(entry) = noted {
            entry.cgroup.kill();
            tracing::warn!(user = entry.tenant.user, pid = job, ?offence, "process ended");
        }
    }

    pub(super) fn all(&self) -> BTreeMap<u32, Entry> {
        self.table.lock().running.clone()
    }

    pub(super) fn take_floods(&self) -> BTreeSet<(String, String)> {
        std::mem::take(&mut self.table.lock().floods)
    }

    /// Neither a name nor a file of a cgroup has a `=`.
    pub(super) fn cgroup_of(&self, host: &str, user: &str) -> Cgroup {
        self.users.child(&format!("{host}={user}"))
    }

    /// Each disk once.
    pub(super) fn disks(&self) -> Vec<Disk> {
        let table = self.table.lock();
        let disks = table.running.values().filter_map(|entry| entry.disk.as_ref());
        let by_device: BTreeMap<_, _> = disks.map(|disk| (disk.device, disk)).collect();
        by_device.into_values().cloned().collect()
    }

    /// Ends all jobs and takes no more.
    pub(super) fn close(&self) {
        self.table.lock().closed = true;
        self.users.destroy();
    }

    fn find(&self, pid: u32) -> io::Result<Entry> {
        let found = self.table.lock().running.get(&pid).cloned();
        found.ok_or_else(|| io::Error::other(format!("process {pid} is no job of the helper")))
    }

    fn slot(&self, tenant: &Tenant) -> io::Result<Slot<'_>> {
        let shared = self.cgroup_of(&tenant.host, &tenant.user);
        let cgroup = {
            let mut table = self.table.lock();
            if table.closed {
                return Err(io::Error::other("the helper is stopping"));
            }
            table.made += 1;
            let cgroup = shared.child(&format!("{}-{}", std::process::id(), table.made));
            cgroup.make()?;
            cgroup
        };
        let slot = Slot {
            jobs: self,
            tenant: tenant.clone(),
            cgroup,
            child: None,
        };
        shared.delegate()?;
        shared.limit_memory(tenant.limits.memory)?;
        shared.limit_processes(tenant.limits.processes)?;
        self.users.weigh(tenant.limits.cpu_weight)?;
        Ok(slot)
    }
}

impl Job<'_> {
    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    /// Obeys the node's orders until the process ends or the node closes the connection; then ends all of the job.
    pub(super) fn attend(mut self, mut node: &UnixStream) -> Ended {
        loop {
            let mut both = [self.process.as_fd(), node.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            if poll(&mut both, PollTimeout::NONE) == Err(Errno::EINTR) {
                continue;
            }
            let mut order = [0];
            if has_ended(&self.process) || node.read_exact(&mut order).is_err() {
                break;
            }
            match order {
                [INTERRUPT] => {
                    if self.slot.cgroup.members().contains(&self.pid) {
                        let _ = killpg(Pid::from_raw(self.pid.cast_signed()), Signal::SIGINT);
                    }
                }
                [FLOOD] => {
                    let Tenant { host, user, .. } = self.slot.tenant.clone();
                    self.slot.jobs.table.lock().floods.insert((host, user));
                }
                _ => break,
            }
        }
        let Slot {
            tenant, cgroup, child, ..
        } = &mut self.slot;
        let out_of_memory = (cgroup.out_of_memory_kills() > 0).then(|| OutOfMemory {
            had: cgroup.peak(),
            limit: tenant.limits.memory,
        });
        let status = child.as_mut().and_then(|child| child.try_wait().ok()?);
        let status = status.map(|status| match self.level {
            Some(Level::Sandbox) => sandbox::status_of_program(status),
            Some(Level::None | Level::User) | None => status.into_raw(),
        });
        let offence = self.slot.jobs.find(self.pid).ok().and_then(|entry| entry.offence);
        Ended {
            status,
            out_of_memory,
            offence,
        }
    }
}

impl<'a> Slot<'a> {
    fn runs(self, pid: u32, process: OwnedFd, level: Option<Level>, disk: Option<Disk>) -> Job<'a> {
        let entry = Entry {
            tenant: self.tenant.clone(),
            cgroup: self.cgroup.clone(),
            disk,
            offence: None,
        };
        self.jobs.table.lock().running.insert(pid, entry);
        Job {
            pid,
            process,
            level,
            slot: self,
        }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.cgroup.destroy();
        if let Some(child) = &mut self.child {
            // A start may have failed before the process was in the cgroup.
            let _ = child.kill();
            let _ = child.wait();
        }
        let mut table = self.jobs.table.lock();
        table.running.retain(|_, entry| entry.cgroup != self.cgroup);
        self.jobs.cgroup_of(&self.tenant.host, &self.tenant.user).remove();
    }
}

/// The process that bubblewrap forks for the program; bubblewrap itself when it fails before that.
fn program_below(wrapper: u32, process: &OwnedFd) -> u32 {
    let began = Instant::now();
    while !has_ended(process) && began.elapsed() < START_WITHIN {
        let children = std::fs::read_to_string(format!("/proc/{wrapper}/task/{wrapper}/children")).unwrap_or_default();
        if let Some(pid) = children.split(' ').find_map(|pid| pid.parse().ok()) {
            return pid;
        }
        std::thread::sleep(LOOK_AGAIN);
    }
    wrapper
}

fn has_ended(process: &OwnedFd) -> bool {
    poll(
        &mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)],
        PollTimeout::ZERO,
    ) == Ok(1)
}
