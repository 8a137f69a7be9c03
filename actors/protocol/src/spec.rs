//! What a kernel is created with.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::KernelId;
use crate::users::Person;

/// Environment variables a client may give a kernel, and the resources it asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelSpec {
    /// Name of the kernelspec, as in `GET /api/kernelspecs`.
    pub name: String,
    pub env: BTreeMap<String, String>,
    /// Working directory asked for; the replica falls back to its own when it does not exist.
    pub path: Option<String>,
    /// GPUs a cell gets unless its metadata says otherwise.
    pub gpus: u32,
    /// Bytes of memory that each of these GPUs must have.
    pub vram: u64,
    /// Bytes of main memory that a replica is expected to need.
    pub memory: u64,
}

impl KernelSpec {
    /// The user who has the cluster's own token, and all kernels that name no owner.
    pub const ADMIN: &str = "admin";

    // The gateway alone writes these into `env`: clients can set only `KERNEL_…`. Stored records thus keep their form.
    pub const OWNER: &str = "NBOS_OWNER";
    pub const GROUPS: &str = "NBOS_GROUPS";
    pub const HOME: &str = "NBOS_HOME";
    pub const MEMORY_LIMIT: &str = "NBOS_MEMORY_LIMIT";
    pub const KERNELSPEC: &str = "NBOS_KERNELSPEC";
    /// A kernel with this variable begins with another session, and runs no cell before. The value tells two creations apart.
    pub const ORIGIN: &str = "NBOS_ORIGIN";
    pub const FORK_OF: &str = "NBOS_FORK_OF";
    pub const FORK_INDEX: &str = "NBOS_FORK_INDEX";
    pub const DIRECTORY_OF: &str = "NBOS_DIRECTORY_OF";
    pub const DURABLE: &str = "NBOS_DURABLE";
    /// The gateway has seen the kernel's directory. Other clients may name one that only their own machine has.
    pub const HAD_DIRECTORY: &str = "NBOS_HAD_DIRECTORY";
    pub const PROJECT: &str = "NBOS_PROJECT";
    /// The old and the new path of the folder above the kernel's directory that was renamed last.
    pub const RENAMED: [&str; 2] = ["NBOS_RENAMED_FROM", "NBOS_RENAMED_TO"];
    /// The latest such renames, as a JSON list of `[number, old path, new path]`. Stored objects find their files by it.
    pub const RENAMES: &str = "NBOS_RENAMES";

    /// The directory that the kernel is to work in, if it has asked for one.
    pub fn directory(&self) -> Option<&Path> {
        self.env.get("KERNEL_WORKING_DIR").or(self.path.as_ref()).map(Path::new)
    }

    /// The path after which the kernel's packages are named, where that is not its directory: a renamed folder keeps its packages.
    pub fn project(&self) -> Option<&Path> {
        self.env.get(Self::PROJECT).map(Path::new)
    }

    /// Whether the kernel's replies come before their changes are on other hosts, until its user chooses otherwise.
    pub fn is_durable_later(&self) -> bool {
        self.env.get(Self::DURABLE).is_some_and(|when| when == "later")
    }

    /// The kernel after which the directory is named that a host makes where none is asked for. Forks share that of their source.
    pub fn directory_of(&self, kernel: KernelId) -> KernelId {
        let named = self.env.get(Self::DIRECTORY_OF);
        named.and_then(|id| KernelId::parse(id)).unwrap_or(kernel)
    }

    /// The kernelspec that the client chose. Several of them share the Python that `name` names, and differ in their GPUs.
    pub fn kernelspec(&self) -> &str {
        self.env.get(Self::KERNELSPEC).unwrap_or(&self.name)
    }

    /// The user who created the kernel, as a gateway has proven it.
    pub fn owner(&self) -> &str {
        self.env.get(Self::OWNER).map_or(Self::ADMIN, String::as_str)
    }

    /// The owner, with the groups that the Hub named when the kernel was created.
    pub fn person(&self) -> Person {
        let groups = self
            .env
            .get(Self::GROUPS)
            .into_iter()
            .flat_map(|groups| groups.split(','));
        Person {
            name: self.owner().to_owned(),
            groups: groups.map(str::to_owned).collect(),
        }
    }

    /// The directory of the owner's notebooks; the admin has none of their own.
    pub fn home(&self) -> Option<&Path> {
        self.env.get(Self::HOME).map(Path::new)
    }

    /// Bytes of memory for all processes of the owner on one host.
    pub fn memory_limit(&self) -> Option<u64> {
        self.env.get(Self::MEMORY_LIMIT)?.parse().ok()
    }

    /// Whom the kernel belongs to, as far as sharing GPUs is concerned: what front ends for many users put into its environment, else
    /// no user in particular.
    pub fn user(&self) -> &str {
        self.env.get("KERNEL_USERNAME").map_or("", String::as_str)
    }
}
