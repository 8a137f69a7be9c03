//! Released items that working code no longer uses. They keep their paths and their behaviour.

pub use crate::Reconciler as Keeper;
