//! How much memory the processes of this host may take: what the machine has, or less where a container or a service has a limit.
//! The kernel kills a process there that takes more, whatever the machine has left.

use std::path::Path;

/// Bytes that this process and those that it starts can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// At most, with nothing else running.
    pub total: u64,
    /// Now, without swapping.
    pub available: u64,
}

/// Where a version of control groups keeps the memory of each.
struct Files {
    mount: &'static str,
    limit: &'static str,
    used: &'static str,
    /// The line of `memory.stat` that counts copies of files which no process has read lately. The kernel counts them as used, and drops them first.
    idle: &'static str,
    /// The lines that count what cannot be dropped: the processes' own memory, and files that are in memory only.
    held: [&'static str; 2],
}

/// A group without a limit says "max".
const V2: Files = Files {
    mount: "/sys/fs/cgroup",
    limit: "memory.max",
    used: "memory.current",
    idle: "inactive_file",
    held: ["anon", "shmem"],
};

/// A group without a limit says nearly 2^63.
const V1: Files = Files {
    mount: "/sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    used: "memory.usage_in_bytes",
    idle: "total_inactive_file",
    held: ["total_rss", "total_shmem"],
};

/// Limits from here on are the way in which version 1 says that there is none.
const NO_LIMIT: u64 = 1 << 62;

impl Memory {
    /// Reads it from the kernel. 0 where there is no `/proc`.
    pub fn of_host() -> Self {
        Self::told_by(|path| std::fs::read_to_string(path).ok())
    }

    fn told_by(read: impl Fn(&Path) -> Option<String>) -> Self {
        let text = |path: &str| read(Path::new(path)).unwrap_or_default();
        let (machine, groups) = (text("/proc/meminfo"), text("/proc/self/cgroup"));
        let mut least = Self {
            total: number(&machine, "MemTotal:") << 10,
            available: number(&machine, "MemAvailable:") << 10,
        };
        for (files, group) in groups.lines().filter_map(group_of) {
            // A group has no more than those around it. In a container the path may be one outside of it: then only the last step, the
            // mount itself, is there, and it is the container's own group.
            for around in Path::new(group.trim_start_matches('/')).ancestors() {
                let place = Path::new(files.mount).join(around);
                let limit = read(&place.join(files.limit)).and_then(|it| it.trim().parse::<u64>().ok());
                let Some(limit) = limit.filter(|limit| *limit < NO_LIMIT) else {
                    continue;
                };
                let used = read(&place.join(files.used)).and_then(|it| it.trim().parse::<u64>().ok());
                let idle = number(&read(&place.join("memory.stat")).unwrap_or_default(), files.idle);
                let held = used.unwrap_or_default().saturating_sub(idle);
                least.total = least.total.min(limit);
                least.available = least.available.min(limit.saturating_sub(held));
            }
        }
        least
    }
}

/// Bytes that are held in the outermost group around a process that has this limit or a lower one.
pub fn held_under(pid: u32, limit: u64) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let groups = read(Path::new(&format!("/proc/{pid}/cgroup")))?;
    groups.lines().filter_map(group_of).find_map(|(files, group)| {
        let around = Path::new(group.trim_start_matches('/')).ancestors();
        let held = around.filter_map(|around| {
            let place = Path::new(files.mount).join(around);
            read(&place.join(files.limit))?
                .trim()
                .parse()
                .ok()
                .filter(|its: &u64| *its <= limit)?;
            let counts = read(&place.join("memory.stat"))?;
            Some(files.held.iter().map(|name| number(&counts, name)).sum())
        });
        held.last()
    })
}

/// A line of `/proc/self/cgroup`, `NUMBER:CONTROLLERS:PATH`, if it tells the group that limits memory. Version 2 names no controllers.
fn group_of(line: &str) -> Option<(Files, &str)> {
    let (_, rest) = line.split_once(':')?;
    match rest.split_once(':')? {
        ("", group) => Some((V2, group)),
        (controllers, group) => controllers.split(',').any(|it| it == "memory").then_some((V1, group)),
    }
}

/// The number after a name, in a text with a name and a number a line; 0 when it is not there.
fn number(text: &str, name: &str) -> u64 {
    let mut lines = text.lines().map(str::split_whitespace);
    let found = lines.find_map(|mut words| (words.next() == Some(name)).then(|| words.next()?.parse().ok()));
    found.flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A machine of 512 GiB.
    const MEMINFO: &str = "MemTotal:       527978264 kB\nMemFree:        311190744 kB\nMemAvailable:   498216960 kB\n\
                           Buffers:          894312 kB\nCached:         184216532 kB\n";
    const MACHINE: Memory = Memory {
        total: 527_978_264 << 10,
        available: 498_216_960 << 10,
    };

    fn memory(groups: &str, files: &[(&str, &str)]) -> Memory {
        Memory::told_by(|path| match path.to_str()? {
            "/proc/meminfo" => Some(MEMINFO.to_owned()),
            "/proc/self/cgroup" => Some(groups.to_owned()),
            path => files
                .iter()
                .find(|(name, _)| *name == path)
                .map(|(_, text)| (*text).to_owned()),
        })
    }

    #[test]
    fn a_service_has_the_least_of_the_slices_around_it() {
        let found = memory(
            "0::/user.slice/user-1000.slice/session-3.scope\n",
            &[
                (
                    "/sys/fs/cgroup/user.slice/user-1000.slice/session-3.scope/memory.max",
                    "max\n",
                ),
                (
                    "/sys/fs/cgroup/user.slice/user-1000.slice/session-3.scope/memory.current",
                    "1073741824\n",
                ),
                ("/sys/fs/cgroup/user.slice/user-1000.slice/memory.max", "34359738368\n"),
                (
                    "/sys/fs/cgroup/user.slice/user-1000.slice/memory.current",
                    "12884901888\n",
                ),
                (
                    "/sys/fs/cgroup/user.slice/user-1000.slice/memory.stat",
                    "anon 6442450944\nfile 6442450944\ninactive_anon 0\nactive_anon 6442450944\ninactive_file 4294967296\n\
                     active_file 2147483648\n",
                ),
                ("/sys/fs/cgroup/user.slice/memory.max", "68719476736\n"),
                ("/sys/fs/cgroup/user.slice/memory.current", "64424509440\n"),
            ],
        );
        // The slice of all users is nearly full.
        assert_eq!((found.total, found.available), (32_768 * MIB, 4_096 * MIB));
    }

    #[test]
    fn a_container_has_its_own_limit() {
        // Docker, podman and Kubernetes with version 2: the container sees its own group as the root.
        let found = memory(
            "0::/\n",
            &[
                ("/sys/fs/cgroup/memory.max", "17179869184\n"),
                ("/sys/fs/cgroup/memory.current", "2147483648\n"),
                (
                    "/sys/fs/cgroup/memory.stat",
                    "anon 1610612736\nfile 536870912\ninactive_file 536870912\n",
                ),
            ],
        );
        assert_eq!((found.total, found.available), (16_384 * MIB, 14_848 * MIB));

        // podman without a namespace for groups, from outside: the scope has the limit.
        let scope = "/sys/fs/cgroup/machine.slice/libpod-4f1c.scope";
        let found = memory(
            "0::/machine.slice/libpod-4f1c.scope/container\n",
            &[
                (&format!("{scope}/container/memory.max"), "max\n"),
                (&format!("{scope}/memory.max"), "8589934592\n"),
                (&format!("{scope}/memory.current"), "9663676416\n"),
            ],
        );
        assert_eq!((found.total, found.available), (8_192 * MIB, 0));
    }

    #[test]
    fn version_1_names_the_group_as_the_machine_does() {
        // Docker and Kubernetes mount the container's group alone, and `/proc` tells its path on the machine.
        for group in ["/docker/3601745b3bd5", "/kubepods/burstable/pod2d3f/3601745b3bd5"] {
            let found = memory(
                &format!(
                    "12:rdma:/\n11:cpu,cpuacct:{group}\n4:memory:{group}\n1:name=systemd:{group}\n0::/system.slice/containerd.service\n"
                ),
                &[
                    ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "17179869184\n"),
                    ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "3221225472\n"),
                    (
                        "/sys/fs/cgroup/memory/memory.stat",
                        "cache 1073741824\nrss 2147483648\ninactive_file 0\ntotal_cache 1073741824\ntotal_inactive_file 1073741824\n",
                    ),
                ],
            );
            assert_eq!((found.total, found.available), (16_384 * MIB, 14_336 * MIB), "{group}");
        }
    }

    #[test]
    fn without_a_limit_it_is_the_machines() {
        // WSL, whose root group has no such file.
        assert_eq!(
            memory("0::/init.scope\n", &[("/sys/fs/cgroup/init.scope/memory.max", "max\n")]),
            MACHINE
        );
        // Version 1 beside version 2.
        let none = "9223372036854771712\n";
        let found = memory(
            "9:name=systemd:/\n4:memory:/user.slice\n0::/\n",
            &[
                ("/sys/fs/cgroup/memory/user.slice/memory.limit_in_bytes", none),
                ("/sys/fs/cgroup/memory/user.slice/memory.usage_in_bytes", "573349888\n"),
                ("/sys/fs/cgroup/memory/memory.limit_in_bytes", none),
            ],
        );
        assert_eq!(found, MACHINE);
        assert_eq!(memory("", &[]), MACHINE);
    }

    #[test]
    fn knows_the_memory_of_this_host() {
        let Memory { total, available } = Memory::of_host();
        assert!(available > 0 && available <= total && total > 1 << 28);
    }
}
