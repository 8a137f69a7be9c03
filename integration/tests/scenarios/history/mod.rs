//! Earlier states of a session: undo, forks and exports.

mod forks;
mod undo;
mod views;
