//! Items that only the crates of nbos use. They are not offered to programs, and may change in any release.

mod code;
mod error;
mod gaps;
mod group;
mod marks;
mod pin;
mod queue;
mod request;
mod role;
mod spec;

pub use code::ErrorCode;
pub use error::{Coded, CodedError};
pub use gaps::{Gaps, LostCells, Unfinished};
pub use group::{GROUP_RULE, is_group_name};
pub use marks::{LEASE_ITEM, OUTPUT_GAP, OUTPUT_MISSED, PROMPT_ITEM, SCRIPT_FIELD, is_script};
pub use pin::{Pin, PinKind};
pub use queue::{QueueMeta, is_failure, stops_on_error};
pub use request::{GpuRequest, GpuRequestId, KernelReply, KernelRequest, RelocationRequest};
pub use role::{ADMIN, TokenRole};
pub use spec::Specification;

pub use crate::meta::set_meta;
