//! What a node and the helper say to each other: lines of JSON on a Unix socket, one request a connection. Pure.
//!
//! A request names no uid, cgroup or signal: the helper chooses them. A job lasts as long as the connection that asked for it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

/// Longest line. Linux gives a program 2 MiB of arguments and variables, and JSON writes a byte as up to four.
pub(crate) const MAX_LINE: u64 = 8 << 20;

/// The byte that interrupts the job of a connection.
pub(crate) const INTERRUPT: u8 = b'i';

/// The byte that says that the job of a connection floods the node with outputs.
pub(crate) const FLOOD: u8 = b'f';

const MAX_NAME: usize = 64;
const MAX_MOUNTS: usize = 256;

/// How far kernels are kept apart: `[kernel] isolation`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Kernels run under the node's account.
    #[default]
    None,
    /// Each user has an account, a home, temporary directories and a cgroup.
    User,
    /// As `"user"`, and bubblewrap also hides the rest of the machine from kernels.
    Sandbox,
}

/// A user on a host. All jobs of a tenant share its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tenant {
    pub host: String,
    pub user: String,
    pub limits: Limits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Bytes, temporary files included.
    pub memory: Option<u64>,
    /// Threads count as processes.
    pub processes: u32,
    /// Of all users together, beside other cgroups, which have 100. Users share it equally, but for those whom the helper restrains.
    pub cpu_weight: u32,
    /// The last bytes on the disk of the home, of which no user gets all.
    #[serde(default)]
    pub disk_reserve: u64,
}

/// Directories that a process sees otherwise than the machine has them. Parents sort first, so an entry overrides those above it.
pub type View = BTreeMap<PathBuf, Access>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// An empty directory is in its place.
    Hidden,
    /// Read-only, as far as its modes let any account read it; also where the directories above it are closed.
    Read,
    /// Read-only, with the rights of the node's account.
    ReadAsNode,
    /// The user owns what the node's account owns there, and the node's account owns what the user makes.
    Own,
}

/// A program to run as a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    pub tenant: Tenant,
    pub level: Level,
    pub view: View,
    pub home: PathBuf,
    pub argv: Vec<OsString>,
    /// All variables of the program; of two with one name the later counts.
    pub env: Vec<(OsString, OsString)>,
    pub cwd: PathBuf,
    /// An existing file for its output, which is opened as the user.
    pub log: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Request {
    Hello,
    Start(Box<Start>),
    /// Makes a job of a process that the job `parent` has forked.
    Adopt {
        parent: u32,
        pid: u32,
    },
    /// Ends a job whose connection belongs to a node that hangs.
    Kill {
        pid: u32,
    },
    /// Stops the processes of a job whose permit to run a cell is over.
    Pause {
        pid: u32,
    },
    /// Lets them go on.
    Resume {
        pid: u32,
    },
    /// Stops one process of a job while it waits for a GPU, or lets it go on.
    SetPace {
        job: u32,
        pid: u32,
        pace: crate::family::Pace,
    },
    /// Ends the job of a process that uses this GPU without a lease.
    Evict {
        pid: u32,
        gpu: u32,
    },
    /// Asks whether a process of a job listens on this port.
    Listener {
        pid: u32,
        port: u16,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Done,
    Refused(String),
    Running {
        pid: u32,
    },
    /// Follows `Running`, when the process and all that it started have ended.
    Ended(Ended),
    Listener(Option<crate::Listener>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// As waitpid(2) gives it. Only its parent knows that of an adopted process.
    pub status: Option<i32>,
    /// Linux has ended a process of the job for want of memory.
    pub out_of_memory: Option<OutOfMemory>,
    pub offence: Option<Offence>,
}

/// Why the helper has ended a job for the sake of other users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Offence {
    NoLease { gpu: u32 },
    FilledDisk { room: u64 },
}

/// Bytes, as far as they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutOfMemory {
    pub had: Option<u64>,
    pub limit: Option<u64>,
}

impl Limits {
    /// # Errors
    /// Which limit is outside of what Linux takes (cgroup-v2.rst).
    pub fn check(&self) -> Result<(), String> {
        if !(1..=4_194_304).contains(&self.processes) {
            return Err("`max_processes` must be from 1 to 4194304".to_owned());
        }
        if !(1..=10_000).contains(&self.cpu_weight) {
            return Err("`cpu_weight` must be from 1 to 10000".to_owned());
        }
        Ok(())
    }
}

impl Start {
    /// Everything that can be checked without a look at the machine.
    pub(crate) fn check(&self) -> Result<(), String> {
        let Tenant { host, user, limits } = &self.tenant;
        if let Some(name) = [host, user].into_iter().find(|name| !is_name(name)) {
            return Err(format!("{name:?} is not a name"));
        }
        limits.check()?;
        if self.level == Level::None || self.argv.is_empty() || self.view.len() > MAX_MOUNTS {
            return Err(format!(
                "a start needs a level, a program and at most {MAX_MOUNTS} directories"
            ));
        }
        let mut paths = self.view.keys().chain([&self.home, &self.log]);
        match paths.find(|path| !is_plain(path)) {
            Some(path) => Err(format!("{path:?} is not an absolute path below `/` without `..`")),
            None => Ok(()),
        }
    }
}

/// Names become parts of paths and of lines of `/etc/passwd`.
fn is_name(name: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._@+-".contains(&byte);
    (1..=MAX_NAME).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(fits)
}

fn is_plain(path: &Path) -> bool {
    path.is_absolute() && path.parent().is_some() && path.components().all(|step| step != Component::ParentDir)
}

pub(crate) fn line(message: &impl Serialize) -> std::io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start() -> Start {
        let limits = Limits {
            disk_reserve: 0,
            memory: None,
            processes: 10,
            cpu_weight: 100,
        };
        Start {
            tenant: Tenant {
                host: "h1".into(),
                user: "ada@example.org".into(),
                limits,
            },
            level: Level::User,
            view: View::from([("/srv/ada".into(), Access::Own)]),
            home: "/srv/ada".into(),
            argv: vec!["true".into()],
            env: Vec::new(),
            cwd: "/".into(),
            log: "/srv/ada/log".into(),
        }
    }

    #[test]
    fn each_part_of_a_start_is_checked() {
        assert_eq!(start().check(), Ok(()));
        let mistakes: [fn(&mut Start); 11] = [
            |start| start.tenant.user = "..".into(),
            |start| start.tenant.user = "a:b".into(),
            |start| start.tenant.user = "a".repeat(65),
            |start| start.tenant.host = "a/b".into(),
            |start| start.tenant.limits.processes = 0,
            |start| start.tenant.limits.cpu_weight = 10_001,
            |start| start.level = Level::None,
            |start| start.argv.clear(),
            |start| start.view = View::from([("/".into(), Access::Own)]),
            |start| start.view = View::from([("/srv/../etc".into(), Access::Read)]),
            |start| start.home = "ada".into(),
        ];
        for mistake in mistakes {
            let mut start = start();
            mistake(&mut start);
            assert!(start.check().is_err(), "{start:?}");
        }
    }
}
