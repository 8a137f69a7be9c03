//! The sequences of `integration/corpus` on real clusters.

pub(crate) mod moves;
