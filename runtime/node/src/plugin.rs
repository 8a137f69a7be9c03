//! The traits by which an embedder replaces parts of a node, and the types that they use. [`Builder`](crate::node::Builder) takes them.

pub use nbos_gateway::{Authentication, Authenticator, Credentials, Error as GatewayError, Identity};
pub use nbos_gpu::{Description, Device, Error as GpuError, GpuDevice, GpuProcess, LeaseId, Occupancy, Reading};
pub use nbos_policy::{self as policy, Policy};
pub use nbos_protocol::{GpuOptions, NodeName};
pub use nbos_scheduler::{HostProvider, Provided, ProviderFuture};
