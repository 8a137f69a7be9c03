//! Finds what a cell has changed in the memory of its Python process.
//!
//! The shim loads this library with `ctypes` and calls its C functions while it holds the interpreter's lock.

mod clock;
mod objects;
mod pages;
