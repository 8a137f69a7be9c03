//! GPUs and their leases.

mod change;
mod children;
mod choice;
mod doctor;
mod drivers;
mod failures;
mod fairness;
mod leases;
mod lending;
mod lent_once;
mod suspension;
mod turns;
mod work;
