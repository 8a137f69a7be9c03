//! The traits by which an embedder replaces parts of a node, and the types that they use. [`Builder`](crate::node::Builder) takes them.

pub use nbos_protocol::GpuOptions;
