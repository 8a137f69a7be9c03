//! Notebook kernels that survive their hosts, as a library. See `docs/embedding/index.md`.

#[cfg(feature = "cli")]
pub use nbos_chart as chart;
#[cfg(feature = "cli")]
pub use nbos_cli::{command, load, notebook, sim};
pub use nbos_client as client;
pub use nbos_node::{config, connection, node, program, python, secrets, state_dir, stop, up};
