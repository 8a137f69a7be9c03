//! Replicas that move, and hosts that come and go with the load.

mod load;
mod machines;
mod migration;
mod scaling;
