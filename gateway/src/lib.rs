//! The gateway: Jupyter's REST API and WebSockets on one side, the mesh on the other.
//!
//! It keeps nothing that another gateway lacks: kernels and sessions are in the control state, outputs with the kernel's
//! replicas. What is here is the way between them. `framing` reads and writes both WebSocket framings, `socket` holds one
//! client's connection, `bridge` carries one kernel's messages to its executor and follows it through fail-over, `rest` is the
//! HTTP API with the admin API beside it, `cluster` asks the rest of the cluster, `contents` has the notebooks and files of one directory,
//! `pages` JupyterLab's pages, and `keeper` puts into notebooks what their cells have shown while no page was open.

mod app;
mod audit;
mod auth;
mod bridge;
mod clock;
mod cluster;
mod contents;
mod defaults;
mod error;
mod events;
mod framing;
mod http;
mod keeper;
mod metrics;
mod options;
mod pages;
mod prices;
mod rest;
mod room;
mod server;
mod socket;
mod terminals;
#[cfg(test)]
mod tests;
mod tls;

pub use audit::AuditOptions;
pub use defaults::KernelDefaults;
pub use error::Error;
pub use metrics::Metric;
pub use options::Options;
pub use pages::LabFiles;
pub use prices::Prices;
pub use rest::Endpoint;
pub use server::{Gateway, GatewayHandle, GatewayOptions};
pub use tls::Tls;
