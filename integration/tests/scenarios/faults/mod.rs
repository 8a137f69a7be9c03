//! Hosts that die, hang, slow down or lose their network or their data.

mod campaign;
mod damage;
mod failover;
mod founding;
mod networks;
mod restart;
mod returning_hosts;
pub(crate) mod sigstop;
pub(crate) mod silence;
mod slow;
