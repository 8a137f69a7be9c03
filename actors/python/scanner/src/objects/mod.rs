//! Finds what has changed in a graph of Python objects, without pickling them and without running their code.
//!
//! A [`scan`] gives each plain object a lasting number, and a signature to each block of numbers. Only blocks with a new signature go
//! through [`encode`]. A [`fingerprint`] covers objects of any class, and only says whether something has changed.

mod arrays;
mod atoms;
mod calls;
mod counts;
mod encode;
mod fingerprint;
mod inline;
mod memory;
mod notes;
mod numbers;
mod pieces;
mod reader;
mod recall;
mod scan;
mod stamps;
mod sys;
mod waiting;
mod witnesses;

pub(crate) use arrays::sign;

type Result<T = ()> = std::result::Result<T, Stop>;

/// The reason why a call ends early.
#[derive(Debug)]
enum Stop {
    /// Python has an exception.
    Raised,
    NoMemory,
    /// These objects need the plain Python path, or a thread has changed them meanwhile.
    Refused,
}
