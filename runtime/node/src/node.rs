//! One node in this process. [`Node::builder`] prepares and starts it; [`run`] is for a program that prepares everything itself.

mod boot;
mod builder;
mod gateway;
mod handle;
mod host;
pub(crate) mod life;
mod membership;
mod operation;
mod plugins;
mod pythons;
mod services;
mod shared;

use std::path::{Path, PathBuf};

use self::boot::Boot;
pub use self::builder::{Builder, Configuration};
pub use self::handle::{Context, Node};
use self::plugins::Plugins;
pub use crate::operation::Reload;
use crate::python::PythonEnv;
pub use crate::released::{run, run_reloading, run_with, secrets_of};
use crate::stop::Stop;

/// Where a node's things are, and the wish to end that it obeys.
#[derive(Clone, Debug)]
pub struct NodePaths {
    /// The node's own directory.
    pub dir: PathBuf,
    pub python: PythonEnv,
    pub stop: Stop,
}

impl NodePaths {
    /// The state directory, which has the node's own as `nodes/NAME`. An embedded node may have one that stands alone.
    fn state(&self) -> &Path {
        let nodes = self.dir.parent().filter(|nodes| nodes.ends_with("nodes"));
        nodes.and_then(Path::parent).unwrap_or(&self.dir)
    }

    /// Directories of sessions that have no other. Their paths are the same on every host that has its state in the same place.
    fn projects(&self) -> PathBuf {
        self.state().join("projects")
    }
}
