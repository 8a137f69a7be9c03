//! Items that only the crates of nbos use. They are not offered to programs, and may change in any release.

mod code;
mod gaps;
mod queue;

pub use code::{ErrorCode, special_codes, split_code};
pub use gaps::{Gaps, GapsReply, GapsRequest, LostCells, Unfinished};
pub use queue::{QueueMeta, is_failure, stops_on_error};

pub use crate::meta::set_meta;
