//! Finds what a process has started, without root and without a cgroup.
//!
//! A daemon leaves its process group, its session and its parent, and may clear its environment, but it keeps its resource limits. Linux has
//! ignored `RLIMIT_LOCKS` since 2.4.25 (getrlimit(2)), so that limit can carry a mark. Code that changes the limit escapes: this tidies up
//! after users who trust each other, and the helper's cgroups hold the others.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;

use rustix::process::{Pid, PidfdFlags, Resource, Rlimit, Signal, pidfd_open, pidfd_send_signal, prlimit};

use crate::sys;

/// Linux counts a kernel as larger by half of the machine's memory when it looks for a process to end, so that nodes come last. Raising the
/// score needs no rights, and lowering that of a node would.
const OOM_SCORE: i32 = 500;

/// Searches for descendants that were forked during the search before.
pub(crate) const ROUNDS: usize = 32;

/// Marks a new process of this account, and so all that it starts from now on.
pub fn mark(pid: u32) {
    offer_to_oom_killer(pid);
    if let Some(process) = Pid::from_raw(pid.cast_signed()) {
        let limit = Rlimit {
            current: Some(mark_of(pid)),
            maximum: None,
        };
        if let Err(error) = prlimit(Some(process), Resource::Locks, limit) {
            tracing::debug!(pid, %error, "process not marked");
        }
    }
}

/// Kills every process that has the mark of one of these, which may have ended. Costs a system call for each process of the machine.
pub fn kill(ancestors: &[u32]) {
    signal(ancestors, Signal::KILL);
}

/// Stops every process that has the mark of this one.
pub fn pause(ancestor: u32) {
    signal(&[ancestor], Signal::STOP);
}

/// Lets them go on.
pub fn resume(ancestor: u32) {
    signal(&[ancestor], Signal::CONT);
}

fn signal(ancestors: &[u32], signal: Signal) {
    let marks: BTreeSet<u64> = ancestors.iter().copied().map(mark_of).collect();
    let is_marked = |pid: &u32| sys::limit_of_locks(*pid).is_some_and(|mark| marks.contains(&mark));
    let mut reached = BTreeSet::new();
    for _ in 0..ROUNDS {
        let before = reached.len();
        for pid in all().filter(is_marked) {
            // The second look proves that the held process is still the marked one.
            if reached.insert(pid)
                && let Ok(process) = hold(pid)
                && is_marked(&pid)
            {
                let _ = pidfd_send_signal(process, signal);
            }
        }
        if reached.len() == before {
            return;
        }
    }
}

/// This process, and every one that has its mark.
pub(crate) fn members(ancestor: u32) -> BTreeSet<u32> {
    let mark = Some(mark_of(ancestor));
    all()
        .filter(|pid| *pid == ancestor || sys::limit_of_locks(*pid) == mark)
        .collect()
}

/// The process whose mark this one has.
pub(crate) fn ancestor_of(pid: u32) -> Option<u32> {
    let ancestor = u32::try_from(sys::limit_of_locks(pid)? ^ mark_of(0)).ok()?;
    (ancestor < 1 << 22).then_some(ancestor)
}

pub(crate) fn all() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

pub(crate) fn offer_to_oom_killer(pid: u32) {
    // Kubernetes gives most containers a higher score than ours, and kernels must still come first.
    let own = fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    let is_high = own.trim().parse().is_ok_and(|own: i32| own >= OOM_SCORE);
    let score = if is_high { 2 * OOM_SCORE } else { OOM_SCORE };
    // The process may have ended, and some containers have a read-only /proc.
    let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string());
}

/// A descriptor that means this process even after its number has gone to another.
pub fn hold(pid: u32) -> io::Result<OwnedFd> {
    let pid = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(io::ErrorKind::InvalidInput)?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

/// A process id has 22 bits. The namespace tells it from the same number in a container.
fn mark_of(pid: u32) -> u64 {
    let namespace = fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino() & 0xffff_ffff);
    (1 << 60) | (namespace << 22) | u64::from(pid)
}
