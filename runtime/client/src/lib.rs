//! A Jupyter client of any gateway: REST, the kernel WebSocket in both framings, and the cluster's admin API.
//!
//! ```no_run
//! # async fn example() -> Result<(), nbos_client::Error> {
//! use nbos_client::{Client, Framing, StartOptions};
//!
//! let client = Client::at("http://127.0.0.1:8888", "token")?;
//! let kernel = client.start_kernel(&StartOptions::default()).await?;
//! let mut connection = client.connect(&kernel.id, Framing::V1).await?;
//! let outcome = connection.execute("print(6 * 7)").await?;
//! assert_eq!(outcome.stdout(), "42\n");
//! client.delete_kernel(&kernel.id).await?;
//! # Ok(())
//! # }
//! ```

mod admin;
mod backup;
mod connection;
mod endpoint;
mod error;
mod events;
mod execute;
mod files;
mod forks;
mod history;
mod http;
mod kernels;
mod members;
mod message;
mod operation;
mod people;
mod pool;
mod released;
mod session;
mod tls;
#[doc(hidden)]
pub mod web;
mod wire;

pub use self::admin::{
    Awaited, ClusterMember, Drained, Environment, EnvironmentHost, Gpu, Host, JoinToken, Kernel, Lease, Left, Members,
    Memory, Move, PinnedVariable, Removal, Replica, Replicating, Resources, ScaledHost, Scaling, TreeNode,
};
pub use self::connection::{Framing, KernelConnection};
pub use self::error::Error;
pub use self::events::{Event, Events, ExecutorChange, GpuChange, HostChange, KernelChange, PeerChange, ReplicaChange};
pub use self::execute::{CellError, Execute, ExecuteOutcome, Silent};
pub use self::files::{Download, FileModel, Upload};
pub use self::forks::{Begun, ExportOptions, ForkOptions, HeldSession, ImportOptions};
pub use self::history::Checkout;
pub use self::http::Client;
pub use self::kernels::{KernelModel, StartOptions};
pub use self::message::{Channel, Message};
pub use self::people::UsageQuery;
pub use self::session::KernelSession;
pub use nbos_notebook::{DisplayUpdate, Outputs};
pub use nbos_protocol::Health;
pub use nbos_protocol::history::{Change, History, Point, PointCell, Report, Variable, VariablesQuery};
pub use nbos_protocol::usage::{LimitInUse, MeasuredRow, MeasuredUsage, NamedToken, Usage, UsageRecord, UsageRow};
pub use nbos_protocol::users::{Access, Resource, UserRole};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::http::client_without_gateways;
}
