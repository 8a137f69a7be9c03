//! The HTTP API: Jupyter's, and the cluster's own beside it.

mod admin;
mod body;
mod contents;
mod disk;
mod environments;
mod guard;
mod kernels;
mod kernelspecs;
pub(crate) mod model;
mod notebook;
mod owner;
mod routes;
mod sessions;
mod shares;
mod status;
mod terminals;
mod tokens;
mod usage;

pub(crate) use body::text;
pub(crate) use guard::{guard, unreadable};
pub use routes::Endpoint;
pub(crate) use routes::configure;
#[cfg(test)]
pub(crate) use routes::routes;
