//! The `[gpu]` table of `cluster.toml`.

use std::path::PathBuf;

use serde::Deserialize;

/// `[gpu]`: how every host lends its GPUs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// The most requests that may wait for one host's GPUs. More are refused.
    pub max_waiting: usize,
    /// The most waiting requests of one user on a host.
    pub max_waiting_per_user: usize,
    /// How a session frees a GPU between cells.
    pub release: ReleaseOption,
    /// The bytes that a session's process may keep on a real GPU that is lent to others. This leaves space for its CUDA
    /// context, which lasts as long as the process.
    pub context: u64,
    /// The path of the CUDA driver's library, for unusual installations. Default: the system's `libcuda.so.1`.
    pub driver: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            // A host carries some tens of replicas and each asks for one lease at a time.
            max_waiting: 256,
            // Half of it, so that one user alone cannot keep the others out.
            max_waiting_per_user: 128,
            release: ReleaseOption::default(),
            // A context of a framework is 0.3 to 0.6 GiB on data-centre cards, more with many kernels loaded.
            context: 1 << 30,
            driver: None,
        }
    }
}

/// How a session gives its GPU memory back between cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReleaseOption {
    /// The same as `"offload"`, which works with every driver.
    #[default]
    Auto,
    /// As `"offload"`, and the driver suspends a process that has other memory on the GPU. This needs driver 570 or
    /// later.
    Checkpoint,
    /// The process moves its tensors to host memory. If other memory stays on a GPU that is needed, the process is
    /// replaced.
    Offload,
    /// The process ends after every cell with GPUs, and another one loads the session.
    Respawn,
}
