//! The promises of released versions, and upgrades from them.

mod answers;
mod interfaces;
mod new_types;
pub(crate) mod rolling;
mod state;
mod types;
