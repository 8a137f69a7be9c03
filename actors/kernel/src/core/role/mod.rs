//! Which replica runs the kernel's cells: what this one knows of the others, and who asks it to take the role over.

mod handovers;
mod leadership;
mod members;
mod restarts;
#[cfg(test)]
mod tests;

pub(super) use handovers::{Handovers, Take, Wanted, YIELD_US};
pub(super) use leadership::Leadership;
pub(super) use members::{Acting, Members};
pub(super) use restarts::Restarts;
