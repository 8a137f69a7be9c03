//! The ways in which people get nbos.

mod installs;
