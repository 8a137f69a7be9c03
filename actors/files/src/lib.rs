//! The files of projects: what a cell or a front end writes below a directory is in that directory on every host.
//!
//! For hosts with disks of their own. A Raft group on the control nodes agrees on an index of all files (`index`), in which a later change
//! replaces an earlier one. Their content is in chunks in the object stores. [`Files::publish`] tells the others what has changed in a
//! directory of this host, and [`Files::bring`] makes the directory what the index says, before anything here needs it (`write_files`).
//! The `service` answers for the index on control nodes; every node has a copy (`mirror`).

mod arrivals;
mod backup;
mod client;
mod current;
mod entry;
mod files;
mod folders;
mod had;
mod index;
mod keep;
mod leftovers;
mod listing;
mod machine;
mod mark;
mod mirror;
mod name;
mod probe;
mod publish;
mod released;
mod renamed;
mod room;
mod service;
mod share;
mod shelf;
mod sqlite;
mod staying;
mod uploads;
mod workers;
mod write_files;
#[cfg(test)]
mod write_files_tests;

pub use client::IndexClient;
pub use files::{Files, Hosts};
pub use folders::Folders;
pub use leftovers::CellNotes;
pub use machine::Machine;
pub use probe::SharedDirectoryProbe;
pub use publish::{Published, Waits};
pub use released::*;
pub use service::{Arguments, IndexService};
pub use shelf::Shelf;

/// The parts that only the other crates of nbos use. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::arrivals::publish_after_cell;
    pub use crate::backup::{restore_own_directory, staying_elsewhere};
    pub use crate::current::{Difference, bring_for_cell, catch_up, difference};
    pub use crate::share::{Extent, is_in_running_cell, share};
    pub use crate::uploads::{Collect, Forwarded, Reply, Route, collector};
}
