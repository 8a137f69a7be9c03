//! Copies a running cluster to a directory or to S3, and fills a new cluster from such a copy. Both go through a gateway's HTTP routes.
//!
//! A [`Repository`] holds any number of backups. Everything in it is a chunk under the hash of its content, so backups share what has not
//! changed, and every byte can be verified. A backup exists from the moment at which its small head is written, which is the last step.
//!
//! `contents` (what a backup lists) and `retention` (which backups stay) are pure. [`take`] and [`restore`] act.

mod contents;
mod directory;
mod gateway;
mod place;
mod repository;
mod restore;
mod retention;
#[cfg(feature = "s3")]
mod s3;
mod take;
mod take_files;

pub use contents::Backup;
pub use repository::{Repository, Written};
pub use restore::{Restored, restore, restore_kernel};
pub use take::{Reuse, take};

/// Hears which step a command has reached.
pub type Progress<'a> = &'a (dyn Fn(String) + Sync);

/// Chunks that travel at once: 32 MiB at most.
const AT_ONCE: usize = 8;
