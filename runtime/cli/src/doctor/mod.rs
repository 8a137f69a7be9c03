//! `nbos doctor` tries on a machine's own GPUs what the tests show only on stand-ins. A new check goes into `checks.rs`.

mod changes;
mod checks;
mod report;
mod sessions;
mod trial;

pub(crate) use changes::check_changes;
pub(crate) use report::Report;
pub(crate) use trial::{Trial, idle_gpus};
