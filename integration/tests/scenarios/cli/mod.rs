//! The command line, with `nbos run`.

pub(crate) mod commands;
mod error_codes;
mod papermill;
mod run;
mod scripts;
