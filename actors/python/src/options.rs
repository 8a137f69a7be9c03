//! How Python is started, and the `[kernel]` table of `cluster.toml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use nbos_isolation::{Level, Limits, Links};
use nbos_protocol::KernelId;
use nbos_protocol::internal::Specification;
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
    /// Environment variables for every kernel. Variables that a client gives to a kernel override them.
    pub env: BTreeMap<String, String>,
    /// The working directory of kernels whose client names none. Default: the directory in which the node was started.
    pub working_dir: Option<PathBuf>,
    /// The number of Python processes that may start at once on a host. More would only slow each other down.
    pub starts_at_once: usize,
    /// Whether kernels are forked from a process that has already imported ipykernel. They then start faster and share
    /// memory.
    pub zygote: bool,
    /// How many Python processes each host starts ahead, so that a new kernel is ready at once.
    pub pool: PoolPolicy,
    /// Whether a second process checks that each cell's changes can be copied correctly. A variable that differs is
    /// reported (NB0905) and pinned. This makes cells slower.
    pub audit: bool,
    /// The size in bytes above which a standby replica loads a group of variables only when a cell needs it. Smaller
    /// ones are loaded whenever they change. Many small Python objects count with an estimate of their size in memory.
    ///
    /// 64 MiB apply in a tenth of a second.
    pub defer_above: u64,
    /// Whether nbos copies the files that cells write to the other hosts. Set it to `false` if all hosts mount the same
    /// directories. Default: `true` unless the node's `mesh` address is on loopback.
    pub take_files: Option<bool>,
    /// How many seconds a finished cell waits for a majority of hosts to store its changes. After that it fails with
    /// NB0409.
    ///
    /// Ten minutes carry 60 GB over 1 Gbit/s; garbage is kept as long.
    pub store_within: u64,
    /// How many seconds a cell waits for GPUs that others are using. After that it fails with NB0412.
    pub gpu_wait: u64,
    /// How the kernels of different users are kept apart. Isolation needs `nbos helper`.
    pub isolation: Level,
    /// With isolation: the socket of `nbos helper`.
    pub helper: PathBuf,
    /// With isolation: the most processes and threads that one user may have on a host.
    pub max_processes: u32,
    /// With isolation: the CPU weight of all users together, from 1 to 10000. Other services usually have 100.
    pub cpu_weight: u32,
    /// With isolation: the bytes at the end of the home directories' disk that no single user may fill (NB0443). At
    /// most a quarter of the disk is reserved, and 0 turns the reserve off.
    pub disk_reserve: u64,
    /// With isolation: more directories that kernels may read, such as data sets.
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
    #[doc(hidden)]
    pub fn working_directory(
        &self,
        kernel: KernelId,
        spec: &Specification,
        can_be: impl Fn(&Path) -> bool,
    ) -> Option<PathBuf> {
        let asked = spec
            .directory()
            .map(PathBuf::from)
            .filter(|path| self.projects.is_some() || path.is_dir());
        if let Some(home) = spec.home() {
            let mut choices = asked
                .into_iter()
                .filter(|path| path.starts_with(home))
                .chain([home.to_owned()]);
            return choices.find(|path| can_be(path)).or_else(|| Some(home.to_owned()));
        }
        let name = spec.directory_of(kernel).to_string();
        let own = self.projects.as_ref().map(|projects| projects.join(name));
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
    /// Start N processes with the node, and do not replace them.
    Fixed { size: usize },
    /// Always keep N processes ready. 0 turns the pool off.
    Minimum { size: usize },
    /// Keep as many ready as are requested during the start of one (Little's law), but at most N.
    Little { max: usize },
}
