//! The source tree itself.

pub(crate) mod tidy;
