//! A control group with the controllers for memory, processes and processors, whether cgroup v2 has them, or v1, or each has some.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Signal, pidfd_send_signal};

use crate::lineage::{ROUNDS, hold};

/// Begins the name of the cgroup below which a helper keeps all users.
pub(crate) const USERS: &str = "nbos-users-";

/// A killed process may stay in a driver for long, and the helper does not wait for it longer than this.
const EMPTY_WITHIN: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// A cgroup, which need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cgroup {
    memory: Place,
    pids: Place,
    cpu: Place,
}

/// The cgroup in the hierarchy of one controller.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    controller: &'static str,
    version: Version,
    dir: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// Whether a helper has started this process or one of its ancestors.
pub fn is_isolated(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|groups| groups.contains(USERS))
}

/// The user for whom a helper has started this process or one of its ancestors, on this host.
pub fn user_of(pid: u32, host: &str) -> Option<String> {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    let (its_host, user) = groups.split_once(USERS)?.1.split('/').nth(1)?.split_once('=')?;
    (its_host == host).then(|| user.to_owned())
}

impl Cgroup {
    /// The cgroup that this process is in.
    pub fn own() -> io::Result<Self> {
        Self::of("self")
    }

    pub(crate) fn of(process: impl std::fmt::Display) -> io::Result<Self> {
        let mounts = fs::read("/proc/self/mountinfo")?;
        Self::find(
            &fs::read_to_string(format!("/proc/{process}/cgroup"))?,
            &String::from_utf8_lossy(&mounts),
        )
    }

    fn find(groups: &str, mounts: &str) -> io::Result<Self> {
        let place = |controller| {
            let missing = || io::Error::other(format!("no cgroup hierarchy has the controller `{controller}`"));
            Place::find(controller, groups, mounts).ok_or_else(missing)
        };
        Ok(Self {
            memory: place("memory")?,
            pids: place("pids")?,
            cpu: place("cpu")?,
        })
    }

    pub fn child(&self, name: &str) -> Self {
        let [memory, pids, cpu] = self.places().map(|place| Place {
            dir: place.dir.join(name),
            ..*place
        });
        Self { memory, pids, cpu }
    }

    pub fn make(&self) -> io::Result<()> {
        self.dirs()
            .into_iter()
            .try_for_each(|dir| fs::create_dir_all(dir).map_err(at(dir)))
    }

    /// Hands the controllers on to its children. With v2 that fails while the cgroup itself has processes.
    pub fn delegate(&self) -> io::Result<()> {
        let mut unified = self.places().into_iter().filter(|place| place.version == Version::Two);
        unified.try_for_each(|place| place.set("cgroup.subtree_control", format!("+{}", place.controller)))
    }

    /// Moves a process here.
    pub fn add(&self, pid: u32) -> io::Result<()> {
        self.dirs()
            .into_iter()
            .try_for_each(|dir| set(&dir.join("cgroup.procs"), &pid.to_string()))
    }

    /// Its directory in each hierarchy.
    pub fn dirs(&self) -> BTreeSet<&Path> {
        self.places().into_iter().map(|place| place.dir.as_path()).collect()
    }

    /// Swap is no way round the limit: a cell would slow the host's disk down instead of ending.
    pub fn limit_memory(&self, bytes: Option<u64>) -> io::Result<()> {
        let (limit, none, swap) = match self.memory.version {
            Version::One => ("memory.limit_in_bytes", "-1", "memory.swappiness"),
            Version::Two => ("memory.max", "max", "memory.swap.max"),
        };
        let Some(bytes) = bytes else {
            return self.memory.set(limit, none);
        };
        // Linux without swap has no such file.
        let _ = self.memory.set(swap, 0);
        self.memory.set(limit, bytes)
    }

    pub fn limit_processes(&self, most: u32) -> io::Result<()> {
        self.pids.set("pids.max", most)
    }

    /// To so many hundredths of a processor, counted over 10 ms.
    pub fn limit_processors(&self, percent: u32) -> io::Result<()> {
        match self.cpu.version {
            Version::One => self
                .cpu
                .set("cpu.cfs_period_us", 10_000)
                .and_then(|()| self.cpu.set("cpu.cfs_quota_us", percent * 100)),
            Version::Two => self.cpu.set("cpu.max", format!("{} 10000", percent * 100)),
        }
    }

    /// On the scale of v2, where 100 is the default.
    pub fn weigh(&self, weight: u32) -> io::Result<()> {
        match self.cpu.version {
            Version::One => self.cpu.set("cpu.shares", u64::from(weight) * 1_024 / 100),
            Version::Two => self.cpu.set("cpu.weight", weight),
        }
    }

    /// How many of its processes Linux has ended for want of memory.
    pub fn out_of_memory_kills(&self) -> u64 {
        let events = self.memory.get(match self.memory.version {
            Version::One => "memory.oom_control",
            Version::Two => "memory.events",
        });
        let kills = events.lines().find_map(|line| line.strip_prefix("oom_kill "));
        kills.and_then(|kills| kills.parse().ok()).unwrap_or(0)
    }

    /// The most bytes that it has had; v2 tells since Linux 5.19.
    pub(crate) fn peak(&self) -> Option<u64> {
        let peak = self.memory.get(match self.memory.version {
            Version::One => "memory.max_usage_in_bytes",
            Version::Two => "memory.peak",
        });
        peak.trim().parse().ok()
    }

    pub(crate) fn members(&self) -> BTreeSet<u32> {
        self.pids
            .get("cgroup.procs")
            .lines()
            .filter_map(|pid| pid.parse().ok())
            .collect()
    }

    /// Its own, without those of the cgroups below it.
    pub(crate) fn threads(&self) -> Vec<u32> {
        let list = self.pids.get(match self.pids.version {
            Version::One => "tasks",
            Version::Two => "cgroup.threads",
        });
        list.lines().filter_map(|thread| thread.parse().ok()).collect()
    }

    /// With those of the cgroups below it.
    pub(crate) fn thread_count(&self) -> usize {
        self.pids.get("pids.current").trim().parse().unwrap_or(0)
    }

    pub(crate) fn is_unified(&self) -> bool {
        self.places().iter().any(|place| place.version == Version::Two)
    }

    /// Ends all processes in it and below it, and removes it.
    pub fn destroy(&self) {
        // No member can fork from now on, so killing comes to an end.
        let _ = self.limit_processes(0);
        let entries = self.dirs().into_iter().flat_map(fs::read_dir).flatten().flatten();
        let children = entries.filter(|entry| entry.path().is_dir());
        let names: BTreeSet<String> = children
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        names.iter().for_each(|name| self.child(name).destroy());
        let began = Instant::now();
        while !self.remove() && began.elapsed() < EMPTY_WITHIN {
            self.kill();
            std::thread::sleep(LOOK_AGAIN);
        }
    }

    /// Whether it is gone: Linux keeps a cgroup that has processes or children.
    pub(crate) fn remove(&self) -> bool {
        self.dirs()
            .into_iter()
            .all(|dir| fs::remove_dir(dir).is_ok() || !dir.exists())
    }

    pub(crate) fn kill(&self) {
        if self.pids.set("cgroup.kill", 1).is_err() {
            self.signal_each(&self.members(), Signal::KILL);
        }
    }

    /// Signals all its processes, and those that they fork meanwhile.
    pub(crate) fn signal(&self, signal: Signal) {
        let mut reached = BTreeSet::new();
        for _ in 0..ROUNDS {
            let new = &self.members() - &reached;
            if new.is_empty() {
                return;
            }
            self.signal_each(&new, signal);
            reached.extend(new);
        }
    }

    pub(crate) fn signal_each(&self, pids: &BTreeSet<u32>, signal: Signal) {
        // A number that is still listed after its process was held cannot have gone to a stranger in between.
        for some in Vec::from_iter(pids.iter().copied()).chunks(256) {
            let held: Vec<_> = some.iter().filter_map(|pid| Some((pid, hold(*pid).ok()?))).collect();
            let members = self.members();
            for (_, process) in held.iter().filter(|(pid, _)| members.contains(pid)) {
                let _ = pidfd_send_signal(process, signal);
            }
        }
    }

    fn places(&self) -> [&Place; 3] {
        [&self.memory, &self.pids, &self.cpu]
    }
}

impl Place {
    /// From the texts that cgroups(7) and proc_pid_mountinfo(5) describe. A controller that v1 has is not in v2.
    fn find(controller: &'static str, groups: &str, mounts: &str) -> Option<Self> {
        let names = |list: &str| list.split(',').any(|name| name == controller);
        let mut lines = groups
            .lines()
            .filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (version, group) = match lines.clone().find(|(list, _)| names(list)) {
            Some((_, group)) => (Version::One, group),
            None => (Version::Two, lines.find(|(list, _)| list.is_empty())?.1),
        };
        let dir = mounts.lines().find_map(|line| {
            let (mount, system) = line.split_once(" - ")?;
            let fits = match version {
                Version::One => system.starts_with("cgroup ") && names(system.rsplit(' ').next()?),
                Version::Two => system.starts_with("cgroup2 "),
            };
            let mut fields = mount.split(' ').skip(3);
            let below = Path::new(group).strip_prefix(fields.next()?).ok().filter(|_| fits)?;
            Some(Path::new(fields.next()?).join(below))
        })?;
        Some(Self {
            controller,
            version,
            dir,
        })
    }

    fn set(&self, file: &str, value: impl ToString) -> io::Result<()> {
        set(&self.dir.join(file), &value.to_string())
    }

    fn get(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap_or_default()
    }
}

fn set(file: &Path, value: &str) -> io::Result<()> {
    let opened = File::options().write(true).open(file);
    opened
        .and_then(|mut opened| opened.write_all(value.as_bytes()))
        .map_err(at(file))
}

/// Adds the path to an error.
pub(crate) fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> io::Error {
    move |error| {
        let error = error.into();
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_controller_is_found_in_the_hierarchy_that_has_it() {
        let unified = "9 1 0:4 / /cg/unified rw shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";
        let service = Cgroup::find("0::/system.slice/a.service\n", unified).unwrap();
        assert_eq!(service.dirs(), [Path::new("/cg/unified/system.slice/a.service")].into());

        let mounts = format!(
            "{unified}6 1 0:1 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n7 1 0:2 / /cg/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
             8 1 0:3 /docker/1 /cg/memory rw - cgroup cgroup rw,memory\n"
        );
        let mixed = Cgroup::find("3:cpuset:/x\n2:cpu,cpuacct:/\n1:memory:/docker/1/a\n0::/b\n", &mounts).unwrap();
        assert_eq!(
            mixed.dirs(),
            ["/cg/cpu", "/cg/memory/a", "/cg/unified/b"].map(Path::new).into()
        );
        assert_eq!((mixed.memory.version, mixed.pids.version), (Version::One, Version::Two));
        assert!(Cgroup::find("0::/\n", "").is_err());
    }
}
