//! What the rooms of the cluster say to each other: messages between nodes with what they are made of, and every error code.
//!
//! A room whose messages only its own parts exchange keeps them itself: `mesh`, `consensus`, `objects` and `scheduler` do.

pub mod admin;
#[doc(hidden)]
pub mod backup;
mod environment;
mod events;
mod extension;
mod gpu;
mod gpu_options;
pub mod health;
pub mod histogram;
pub mod history;
mod host;
mod id;
mod info;
mod installed;
#[doc(hidden)]
pub mod internal;
mod level;
mod membership;
mod message;
mod meta;
mod node;
mod port;
mod released;
mod replica;
mod report;
pub mod rules;
mod search;
pub mod table;
pub mod time;
mod tree;
pub mod usage;
pub mod users;
mod wish;

pub use environment::{
    EnvironmentInfo, EnvironmentSpec, EnvironmentState, NAME_MAX, Package, is_name, is_python_version,
};
pub use events::{CellOutput, Cursor, EventBody, GATEWAY_PATH, KernelEvent};
pub use extension::{EXTENSIONS_PATH, ExtensionPiece, ExtensionRequest, ProjectExtension};
pub use gpu::{DeviceState, GpuInfo, GpuProcess, Health, LeaseInfo, Vacated};
pub use gpu_options::GpuOptions;
pub use host::{GpuFault, HOST_PATH, HostInfo, HostReply, HostRequest, NODE_PATH, NodeReply, NodeRequest};
pub use id::{CellSeq, Epoch, KernelId, Version};
pub use info::{ExecutionState, ReplicaInfo, Replicating, Role, Work, WorkItem};
pub use installed::InstalledKernel;
pub use level::{Level, Levels};
pub use membership::{Member, Membership, Replacement};
pub use message::{HeaderFields, JupyterMessage, execution_state};
pub use meta::{LentDevice, ReplyMeta, RequestMeta};
pub use node::NodeName;
pub use port::{KernelPort, PortReply};
pub use released::*;
pub use replica::{
    Channel, Known, Listener, Origin, SUBSCRIPTION_LEASE, SUBSCRIPTION_RENEWAL, ShownCell, replica_path,
};
pub use report::{NodeReport, REPORT_PATH, Versions};
pub use search::{Awaited, LentCell, Place, RELOCATE_PATH};
pub use tree::{Status, TreeNode};
pub use wish::{GpuKind, GpuWish};
