//! Helpers that the scenarios of several files share.

pub(crate) mod lone_node;
pub(crate) mod visitors;
