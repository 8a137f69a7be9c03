//! The privileged helper: `nbos helper`.
//!
//! It serves one account, that of the nodes, and gives it no more than this: programs run under uids that the helper keeps for users, with
//! directories that the account could open itself. It signals only what it has started, reads no configuration or state of the cluster, and
//! runs no program as root but itself and, once at its start, NVIDIA's `nvidia-modprobe`.

mod accounts;
mod disks;
mod enter;
mod jobs;
mod mounts;
mod preallocation;
mod processors;
mod reserve;
mod restraint;
mod sandbox;
mod server;

pub use enter::enter;
pub use server::{Error, Options, serve};
