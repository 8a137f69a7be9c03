//! The HTTP API: Jupyter's, and the cluster's own beside it.

mod admin;
mod backup;
mod environments;
mod exports;
mod extensions;
mod forks;
mod health;
mod history;
mod imports;
mod kernels;
mod kernelspecs;
mod lapsing;
mod login;
mod login_page;
mod members;
mod metrics;
mod middleware;
pub(crate) mod notebook;
mod operation;
mod own_tokens;
mod owner;
mod paths;
mod permission;
mod proxy;
mod recover;
mod resource_usage;
mod routes;
mod sandbox;
mod sessions;
mod shares;
mod status;
mod terminals;
mod timeline;
mod tokens;
mod usage;
mod users;

pub(crate) use backup::folders;
pub(crate) use middleware::{app, authenticate, unreadable};
pub(crate) use notebook::SESSION_NAME;
pub use routes::Endpoint;
pub(crate) use routes::configure;
#[cfg(test)]
pub(crate) use routes::routes;
