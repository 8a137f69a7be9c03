//! Who has used which GPUs, and whether a user may have more GPUs or store more.
//!
//! `book` is the state of a Raft group of the control nodes, which `accountant` serves and `sums` reads. Each host's [`Meter`] reports its
//! leases there in the background; only a cell whose owner has a limit waits for the group. [`Accounts`] is every node's way to it.

mod accountant;
mod backup;
mod book;
mod handle;
mod machine;
mod meter;
mod released;
mod sums;

pub use accountant::Arguments;
pub use handle::Accounts;
pub use machine::Machine;
pub use meter::{Meter, Metered};
pub use released::Accountant;
pub use sums::{Detail, Selection, Sum, SumKey, Total};
