//! Released items that working code no longer uses. They keep their paths and their behaviour.

mod child;
mod messages;

use std::path::{Path, PathBuf};

use nbos_protocol::{KernelId, KernelSpec};

pub use child::{ChildHandle, Flow, Sink, spawn};
pub use messages::{Apply, ChildEvent, Order, RawDelta, RawPinned};

pub use crate::PoolRefill as PoolKeeper;

impl crate::Owner {
    /// Of a kernel that works in `cwd`, or without one in the node's own directory.
    pub fn of(spec: &KernelSpec, cwd: Option<&Path>) -> Self {
        Self::of_spec(&spec.into(), cwd)
    }
}

impl crate::Environments {
    /// The environment of a kernel that works in this directory, which may have been renamed.
    pub fn of_kernel(&self, spec: &KernelSpec, directory: &Path, python: Option<&str>) -> PathBuf {
        self.of_spec(&spec.into(), directory, python)
    }
}

impl crate::Options {
    /// The directory that a kernel works in: the first of its choices that `can_be` one. None: the node's own.
    pub fn directory_of(&self, kernel: KernelId, spec: &KernelSpec, can_be: impl Fn(&Path) -> bool) -> Option<PathBuf> {
        self.working_directory(kernel, &spec.into(), can_be)
    }
}
