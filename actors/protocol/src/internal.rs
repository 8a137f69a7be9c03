//! Items that only the crates of nbos use. They are not offered to programs, and may change in any release.

mod gaps;
mod queue;

pub use gaps::{Gaps, LostCells, Unfinished};
pub use queue::{QueueMeta, is_failure, stops_on_error};

pub use crate::meta::set_meta;
