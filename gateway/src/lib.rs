//! The gateway: Jupyter's REST API and WebSockets on one side, the mesh on the other.
//!
//! It keeps nothing that another gateway lacks: kernels and sessions are in the control state, outputs with the kernel's
//! replicas. What is here is the way between them. `framing` reads and writes both WebSocket framings, `socket` holds one
//! client's connection, `bridge` carries one kernel's messages to its executor and follows it through fail-over, `rest` is the
//! HTTP API with the admin API beside it, `cluster` asks the rest of the cluster, `auth` finds out who is asking, `health` finds out
//! whether all is well, and `output_saver` puts into notebooks what their cells have shown while no page was open. The crates `nbos-contents` and `nbos-lab` serve files and pages.

mod app;
mod audit;
mod auth;
mod base_url;
mod bridge;
mod cluster;
mod defaults;
mod events;
mod framing;
mod health;
mod http;
mod metrics;
mod model;
mod options;
mod output_saver;
mod released;
mod reload;
mod renames;
mod rest;
mod server;
mod socket;
#[cfg(test)]
mod tests;
mod tls;
mod user_server;

pub use audit::AuditOptions;
pub use auth::{Authentication, Authenticator, Credentials, Identity, LoginOptions};
pub use base_url::BaseUrl;
pub use defaults::KernelDefaults;
pub use metrics::Metric;
pub use nbos_lab::{LabFiles, ShellWrapper};
pub use nbos_protocol::rules::Prices;
pub use nbos_web::Error;
pub use options::Options;
pub use released::{Gateway, GatewayExtras, GatewayOptions};
pub use reload::Reloader;
pub use rest::Endpoint;
pub use server::GatewayHandle;
pub use tls::Tls;
pub use user_server::{FetchPackages, UserServerOptions};

/// Items for the other crates of nbos. They are no part of a release.
#[doc(hidden)]
pub mod internal {
    pub use crate::server::GatewayPlan;
}
