//! Kernels in other languages, which are installed on the hosts as Jupyter's kernelspecs: R, bash, deno and whatever else speaks Jupyter's protocol.
//!
//! Such a kernel is one process on one host, and nothing of it is replicated. To gateways it is a replica like any other, which answers at the same
//! path of the mesh: `actor`. When the process ends, or its host is lost, the kernel begins anew, and the next cell says so. `specs` finds the
//! kernelspecs, `process` starts one process, `cells` knows what clients have asked, and [`Reconciler`] has the host run what the control state places there.

mod actor;
mod cells;
mod gpus;
mod process;
mod reconciler;
mod released;
mod specs;

pub use reconciler::{Reconciler, Services};
pub use released::*;
pub use specs::installed;
