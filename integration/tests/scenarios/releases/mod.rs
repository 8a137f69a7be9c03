//! The promises of released versions, and upgrades from them.

mod answers;
mod interfaces;
pub(crate) mod rolling;
mod state;
