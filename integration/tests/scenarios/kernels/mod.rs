//! Kernels from their start to their sleep, with their Pythons and packages.

mod environments;
mod exits;
mod foreign;
mod hibernation;
pub(crate) mod packages;
mod projects;
mod python_upgrade;
mod sleep;
mod start;
