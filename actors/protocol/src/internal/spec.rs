//! The specification with which a kernel is created.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::ADMIN;
use crate::KernelId;
use crate::users::Person;

/// The client's wishes for a kernel, and the facts that the gateway adds. A new field goes to the end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Specification {
    /// The Python environment, or the kernelspec of another language.
    pub name: String,
    /// The client's variables. The process gets [`Self::variables`].
    pub env: BTreeMap<String, String>,
    pub path: Option<String>,
    /// The GPUs of a cell whose metadata names none.
    pub gpus: u32,
    /// The bytes of memory that each of these GPUs must have.
    pub vram: u64,
    /// The bytes of main memory that a replica is expected to need.
    pub memory: u64,
    /// The admin's kernels name no owner and no home.
    pub owner: Option<String>,
    /// The groups that the owner's login named when the kernel was created.
    pub groups: Vec<String>,
    pub home: Option<String>,
    /// The bytes of memory for all processes of the owner on one host.
    pub memory_limit: Option<u64>,
    /// The kernelspec that the client chose, where several share the environment `name`.
    pub kernelspec: Option<String>,
    /// A kernel with an origin begins with another session, and runs no cell before. The text tells two creations apart.
    pub origin: Option<String>,
    pub fork_of: Option<KernelId>,
    pub fork_index: Option<u32>,
    pub directory_of: Option<KernelId>,
    /// Replies come before their changes are on other hosts, until the user chooses otherwise.
    pub is_durable_later: bool,
    /// The gateway has seen the directory. Other clients may name one that only their own machine has.
    pub had_directory: bool,
    /// The path after which the packages are named, where that is not the directory: a renamed folder keeps its packages.
    pub project: Option<String>,
    /// The old and the new path of the folder above the directory that was renamed last.
    pub renamed: Option<[String; 2]>,
    /// The latest such renames with their numbers. Stored objects find their files by them.
    pub renames: Vec<(u64, String, String)>,
    /// The kernel works in a folder that its notebook has left.
    pub is_left_behind: bool,
}

impl Specification {
    /// The kernelspec whose Python is built from the files of its project.
    pub const OF_PROJECT: &str = "python3-project";

    /// One of these files makes a folder such a project.
    pub const PROJECT_FILES: [&str; 3] = ["pyproject.toml", "environment.yml", "environment.yaml"];

    pub fn has_project_python(&self) -> bool {
        self.kernelspec.as_deref() == Some(Self::OF_PROJECT)
    }

    /// The working directory that the client has asked for.
    pub fn directory(&self) -> Option<&Path> {
        self.env.get("KERNEL_WORKING_DIR").or(self.path.as_ref()).map(Path::new)
    }

    /// The kernel after which a host names the directory where none is asked for. Forks share that of their source.
    pub fn directory_of(&self, kernel: KernelId) -> KernelId {
        self.directory_of.unwrap_or(kernel)
    }

    pub fn project(&self) -> Option<&Path> {
        self.project.as_deref().map(Path::new)
    }

    pub fn home(&self) -> Option<&Path> {
        self.home.as_deref().map(Path::new)
    }

    pub fn kernelspec(&self) -> &str {
        self.kernelspec.as_ref().unwrap_or(&self.name)
    }

    pub fn owner(&self) -> &str {
        self.owner.as_deref().unwrap_or(ADMIN)
    }

    pub fn person(&self) -> Person {
        let (name, groups) = (self.owner().to_owned(), self.groups.clone());
        Person { name, groups }
    }

    /// The name by which the kernel takes turns for GPUs. Front ends with the cluster's token choose it themselves.
    pub fn user(&self) -> &str {
        self.env.get("KERNEL_USERNAME").map_or("", String::as_str)
    }
}
