//! How Python is started, and the `[kernel]` table of `cluster.toml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use nbos_isolation::{Level, Limits, Links};
use nbos_protocol::{KernelId, KernelSpec};
use serde::{Deserialize, Serialize};

use crate::enclosure::Owner;
use crate::environment::Environments;

/// How Python is started on this host.
#[derive(Clone, Debug)]
pub struct PythonOptions {
    pub interpreter: PathBuf,
    /// Directory that holds the `nbos_kernel` package.
    pub shim_path: PathBuf,
    /// Short directory for sockets (a Unix socket's path has 107 bytes at most); private to this life of the node.
    pub socket_dir: PathBuf,
    /// `PYTHONHASHSEED` of all kernels: sets iterate alike on every replica. One number for the cluster, since forked processes
    /// have their zygote's; not known outside, because its knowledge would let others make dictionaries slow.
    pub hash_seed: u32,
}

/// How kernels run on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// Environment variables of every kernel; a kernel's own come on top.
    pub env: BTreeMap<String, String>,
    /// Directory in which kernels start that name none; without it, the node's own.
    pub working_dir: Option<PathBuf>,
    /// Python processes that import their libraries at once on a host; more would only slow each other down.
    pub starts_at_once: usize,
    /// Fork kernels off a process that has imported what they need; else each imports it itself.
    pub zygote: bool,
    /// Kernels started ahead.
    pub pool: PoolPolicy,
    /// Every cell's change is applied in a scratch process and compared with what the executor has; what differs is reported on
    /// the cell's stderr (NB0905) and pinned. Slow: for tests and for the doubtful.
    pub audit: bool,
    /// Co-variables with more bytes of raw memory than this go to a standby's Python process when a cell needs them, not as they
    /// change. 64 MiB apply in a tenth of a second.
    pub defer_above: u64,
    /// Whether sessions take along the files that their cells write. Not needed, and off, when all hosts mount the same directories; without
    /// it, hosts on separate machines do.
    pub take_files: Option<bool>,
    /// Seconds that a cell's end waits for a majority of hosts to store what it changed, full disks included. Ten minutes carry
    /// 60 GB over 1 Gbit/s; garbage is kept as long.
    pub store_within: u64,
    /// Seconds that a cell waits for GPUs that others use, at all hosts of its kernel at once.
    pub gpu_wait: u64,
    /// How far the kernels of different users are kept apart. The next five keys count only where they are.
    pub isolation: Level,
    /// The socket of `nbos helper`.
    pub helper: PathBuf,
    /// Processes and threads of one user on a host.
    pub max_processes: u32,
    /// The share of busy processors that all users have together, where other cgroups beside theirs have 100.
    pub cpu_weight: u32,
    /// The last bytes on the disk of the homes: a user who has taken more of them than is left loses the processes that go on writing.
    pub disk_reserve: u64,
    /// Directories that kernels can read although a sandbox leaves them out, or a directory above them is closed.
    pub visible: Vec<PathBuf>,
    /// The node says its name.
    #[serde(skip)]
    pub host: String,
    /// The node says its state directory, which isolated kernels do not see.
    #[serde(skip)]
    pub state: PathBuf,
    /// The node says where the admin's notebooks are, which isolated kernels of other users do not see.
    #[serde(skip)]
    pub notebooks: PathBuf,
    /// The node's object store takes its credentials from the `AWS_…` variables of the environment, which kernels then do not get. Not an
    /// operator's choice: the node says so when `[objects] s3` is set.
    #[serde(skip)]
    pub store_has_credentials: bool,
    /// Where sessions take their files along: each that has no directory which this host has or may make gets one of its own below this one.
    /// The node says so, from `take_files` and its address.
    #[serde(skip)]
    pub projects: Option<PathBuf>,
    /// Where the packages that notebooks install are; without it, they go into the cluster's own environment. The node says so.
    #[serde(skip)]
    pub environments: Option<Environments>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            env: BTreeMap::new(),
            working_dir: None,
            starts_at_once: 2,
            zygote: true,
            pool: PoolPolicy::Minimum { size: 1 },
            audit: false,
            defer_above: 64 << 20,
            take_files: None,
            store_within: 600,
            gpu_wait: 600,
            isolation: Level::None,
            helper: Self::HELPER.into(),
            max_processes: 4_096,
            cpu_weight: 50,
            disk_reserve: 4 << 30,
            visible: Vec::new(),
            host: String::new(),
            state: PathBuf::new(),
            notebooks: PathBuf::new(),
            store_has_credentials: false,
            projects: None,
            environments: None,
        }
    }
}

impl Options {
    /// Where the helper listens unless it is told otherwise.
    pub const HELPER: &str = "/run/nbos-helper/socket";

    pub fn is_isolated(&self) -> bool {
        self.isolation != Level::None
    }

    /// How the node treats links in directories that kernels write to.
    pub fn links(&self) -> Links {
        Links::at(self.isolation)
    }

    /// Of a user who may have so many bytes of memory.
    pub fn limits(&self, memory: Option<u64>) -> Limits {
        Limits {
            memory,
            processes: self.max_processes,
            cpu_weight: self.cpu_weight,
            disk_reserve: self.disk_reserve,
        }
    }

    /// Where the packages of an owner's projects are. Isolated kernels can write to their home alone.
    pub fn environments_of(&self, owner: &Owner) -> Option<Environments> {
        let mut environments = self.environments.clone()?;
        if self.is_isolated() {
            environments.below = owner.home.join(".local/share/nbos/environments");
        }
        Some(environments)
    }

    /// The directory that a kernel works in: the first of its choices that `can_be` one. None: the node's own.
    pub fn directory_of(&self, kernel: KernelId, spec: &KernelSpec, can_be: impl Fn(&Path) -> bool) -> Option<PathBuf> {
        let asked = spec.env.get("KERNEL_WORKING_DIR").or(spec.path.as_ref());
        let asked = asked
            .map(PathBuf::from)
            .filter(|path| self.projects.is_some() || path.is_dir());
        if let Some(home) = spec.home() {
            let mut choices = asked
                .into_iter()
                .filter(|path| path.starts_with(home))
                .chain([home.to_owned()]);
            return choices.find(|path| can_be(path)).or_else(|| Some(home.to_owned()));
        }
        let own = self.projects.as_ref().map(|projects| projects.join(kernel.to_string()));
        let choices = [asked, self.working_dir.clone(), own].into_iter().flatten();
        // An isolated kernel sees its directory under one name, without the links that lead there.
        let real = |path: PathBuf| {
            if self.is_isolated() {
                path.canonicalize().unwrap_or(path)
            } else {
                path
            }
        };
        choices.map(real).find(|path| self.projects.is_none() || can_be(path))
    }
}

/// How many kernels are started ahead on a host and wait for a session. Each takes some 25 MB and is used once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "policy", rename_all = "lowercase", deny_unknown_fields)]
pub enum PoolPolicy {
    /// So many when the node starts; those that are taken are not replaced.
    Fixed { size: usize },
    /// So many always: one that is taken is replaced.
    Minimum { size: usize },
    /// As many as are wanted in the time that one takes to start (Little's law), `max` at most.
    Little { max: usize },
}
