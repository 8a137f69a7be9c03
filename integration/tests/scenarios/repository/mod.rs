//! The source tree itself.

mod frozen_items;
pub(crate) mod tidy;
