//! Notebook kernels that survive their hosts, as a library.
//!
//! [`Node::builder`] starts a node in your own process, [`plugin`] has the parts of it that you can replace, and [`client`] talks to any
//! cluster. The manual is in `docs/embedding/`.
//!
//! ```
//! use nbos::client::{Execute, Framing, KernelSession, StartOptions};
//! use nbos::config::ClusterConfig;
//!
//! # #[tokio::main] async fn main() -> anyhow::Result<()> {
//! let state = tempfile::tempdir()?;
//! let node = nbos::Node::builder(ClusterConfig::single_node()?).state_dir(state.path()).start().await?;
//! node.ready().await?;
//!
//! let kernel = node.client().start_kernel(&StartOptions::default()).await?;
//! let mut session = KernelSession::new(node.client().clone(), &kernel.id, Framing::V1);
//! assert_eq!(session.execute(&Execute::new("6 * 7")).await?.result(), Some("42"));
//! node.stop().await
//! # }
//! ```

#[cfg(feature = "cli")]
pub use nbos_chart as chart;
#[cfg(feature = "cli")]
pub use nbos_cli::{command, load, notebook, sim};
pub use nbos_node::node::Node;
pub use nbos_node::{config, connection, node, plugin, program, python, secrets, state_dir, stop, up};
pub use {nbos_client as client, nbos_mesh as mesh, nbos_supervision as supervision, ractor};
