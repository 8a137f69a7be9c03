//! The variables of a session and their copies.

mod checks;
mod cold_copies;
mod durable;
mod full_disks;
mod gaps;
mod large;
mod many_variables;
mod objects;
mod reading;
mod scanner;
mod variables;
mod writing;
