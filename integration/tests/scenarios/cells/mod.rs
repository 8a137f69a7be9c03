//! Cells as a front end sees them: their messages, their order and their ends.

mod background;
mod endings;
mod execute;
mod front_ends;
mod interrupts;
pub(crate) mod run_all;
mod subshells;
