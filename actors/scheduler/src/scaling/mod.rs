//! Starts and stops the hosts that the policy orders and retires.
//!
//! Nothing of it is kept in memory alone: what is ordered, started and retired is in the control state, and the next leader goes on from
//! there. `provisioning` calls a [`HostProvider`]; `command` runs the commands of the provider of that name.
//! `obstacles` decides on the pause after a host that has failed, which a new leader begins anew.

mod command;
mod obstacles;
mod provider;
mod provisioning;

pub use command::is_command;
pub use obstacles::Obstacle;
pub(crate) use provider::configured_provider;
pub use provider::{HostProvider, Provided, ProviderFuture};
pub(crate) use provisioning::Provisioning;
