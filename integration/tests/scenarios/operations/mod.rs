//! An admin's work on a running cluster.

mod admin;
mod backup;
mod changes;
mod control_nodes;
pub(crate) mod health;
mod members;
mod planned_stop;
mod recovery;
