//! The files of projects, at gateways and on hosts.

mod changes;
mod contents;
mod copies;
mod renaming;
pub(crate) mod replication;
mod shared;
mod unusual;
