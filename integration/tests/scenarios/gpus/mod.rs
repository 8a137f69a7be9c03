//! GPUs and their leases.

mod choice;
mod drivers;
mod failures;
mod leases;
mod lending;
mod lent_once;
mod turns;
