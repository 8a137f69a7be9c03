//! Whether a process lives, and since when.

use std::time::{Duration, SystemTime};

use nbos_isolation::internal::Family;
use nix::unistd::{Pid, getpgid};

use crate::GpuProcess;

/// Generations between a node and a cell's own processes: more than people start.
const MOST_PARENTS: usize = 64;

/// Processes that use a device without a lease. Where no session may have memory, that is every process with more than a context there, and
/// else those that neither this node nor the helper for isolation has started.
pub(crate) fn strangers(on_device: &[GpuProcess], is_used: bool, context: u64) -> Vec<u32> {
    let uses = |it: &&GpuProcess| it.memory.is_none_or(|bytes| bytes > context);
    // A process that a shell has started with `&` has lost its parent, and still has the mark of its kernel.
    let is_ours = |pid| {
        [Family::kernel_of(pid), Some(pid)]
            .into_iter()
            .flatten()
            .any(|it| is_below(it, std::process::id()))
            || nbos_isolation::is_isolated(pid)
    };
    let is_stranger = |it: &&GpuProcess| (!is_used && uses(it)) || !is_ours(it.pid);
    on_device.iter().filter(is_stranger).map(|it| it.pid).collect()
}

/// Whether a process is known to descend from another.
pub(crate) fn is_child(pid: u32, of: u32) -> bool {
    let is_seen = std::path::Path::new("/proc").join(pid.to_string()).exists();
    pid != of && is_seen && (is_below(pid, of) || is_in_group(pid, of))
}

/// Whether a process that this one has started is still there. Takes a system call for each process of the machine.
pub fn has_children(pid: u32) -> bool {
    let entries = |folder: &str| std::fs::read_dir(folder).into_iter().flatten().flatten();
    let has_started =
        |thread: std::fs::DirEntry| std::fs::read(thread.path().join("children")).is_ok_and(|pids| !pids.is_empty());
    let mut all = entries("/proc").filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    entries(&format!("/proc/{pid}/task")).any(has_started) || all.any(|other| other != pid && is_in_group(other, pid))
}

/// What a shell has started with `&` has lost its parent, and is still in the group that the kernel's process leads.
fn is_in_group(pid: u32, leader: u32) -> bool {
    getpgid(Some(Pid::from_raw(pid.cast_signed()))) == Ok(Pid::from_raw(leader.cast_signed()))
}

/// Whether a process descends from another. True where this node cannot see the process: a container counts processes in its own way.
fn is_below(pid: u32, ancestor: u32) -> bool {
    let mut at = pid;
    for _ in 0..MOST_PARENTS {
        if at == ancestor {
            return true;
        }
        match std::fs::read_to_string(format!("/proc/{at}/stat"))
            .ok()
            .and_then(|stat| parent_of(&stat))
        {
            Some(parent) if parent > 1 => at = parent,
            Some(_) => return false,
            None => return true,
        }
    }
    false
}

/// Field 4 of `stat`.
fn parent_of(stat: &str) -> Option<u32> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Clock ticks a second in what the kernel tells (`USER_HZ`, 100 on every Linux: man 7 time).
const TICKS: u64 = 100;

/// What start times and file times may differ by: both are coarse, and the clock may have been set.
const SLACK: Duration = Duration::from_secs(2);

/// Whether a process lives that can have written a file then: the number of a dead one may be another's by now.
pub(crate) fn wrote(pid: u32, at: SystemTime) -> bool {
    let Some(age) = age(pid) else {
        return false;
    };
    // A file of the future is new.
    let file_age = at.elapsed().unwrap_or_default();
    file_age <= age + SLACK
}

/// How long a process has lived; none for one that has ended, reaped or not.
fn age(pid: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
    age_of(&stat, &uptime)
}

/// Fields 3 and 22 of `stat` (man 5 proc_pid_stat): the second one, a name in brackets, may hold anything.
fn age_of(stat: &str, uptime: &str) -> Option<Duration> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace();
    if matches!(fields.next()?, "Z" | "X" | "x") {
        return None;
    }
    let started: u64 = fields.nth(18)?.parse().ok()?;
    let up: f64 = uptime.split_ascii_whitespace().next()?.parse().ok()?;
    let started = Duration::from_millis(started * 1000 / TICKS);
    Some(Duration::try_from_secs_f64(up).ok()?.saturating_sub(started))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "42 (a ) Z (name) S 1 42 42 0 -1 4194560 1 0 0 0 1 1 0 0 20 0 1 0 5000 1 1 1";

    #[test]
    fn reads_what_the_kernel_writes() {
        assert_eq!(age_of(STAT, "60.50 100.00\n"), Some(Duration::from_millis(10_500)));
        assert_eq!(age_of(&STAT.replace(") S ", ") Z "), "60.50 100.00\n"), None);
        assert_eq!(age_of("42 (cut", "60.50 100.00\n"), None);
    }

    #[test]
    fn names_processes_that_no_lease_covers() {
        let process = |pid, memory| GpuProcess { pid, memory };
        let own = std::process::id();
        let (bare, busy, init) = (process(own, Some(5)), process(own, Some(50)), process(1, Some(1)));
        assert!(strangers(&[bare, busy], true, 10).is_empty());
        assert_eq!(strangers(&[bare, busy], false, 10), [own]);
        assert_eq!(strangers(&[bare, init], true, 10), [1], "no child of this process");
        assert_eq!(parent_of(STAT), Some(1));
    }

    #[test]
    fn tells_a_process_from_a_later_one_of_its_number() {
        let own = std::process::id();
        assert!(wrote(own, SystemTime::now()));
        let before = age(own).expect("lives") + Duration::from_secs(60);
        assert!(!wrote(own, SystemTime::now() - before));
    }

    #[test]
    fn an_ended_process_does_not_live() {
        let mut child = std::process::Command::new("true").spawn().expect("starts");
        let pid = child.id();
        // Waited for, it is reaped; before that it is a zombie for a moment, which counts as ended too.
        child.wait().expect("ends");
        assert!(!wrote(pid, SystemTime::now()));
    }
}
