//! Remembers the fingerprints of a buffer's chunks for as long as Linux says that their pages were not written.
//!
//! `docs/internals/buffers.md` explains the rules. The shim's `internal/wire/pages.py` calls `exports`.

mod exports;
mod files;
mod linux;
mod mappings;
mod records;
mod set;
mod sys;
mod tracker;

pub(crate) use exports::with_tracker;
pub(crate) use set::{PAGE, PageSet};

/// A range of addresses.
type Span = std::ops::Range<usize>;

/// The fingerprint of a chunk, which the shim computes.
type Print = [u8; 16];

/// `CHUNK` of the shim's `wire/chunks.py`.
const CHUNK: usize = 4 << 20;

fn common(one: &Span, other: &Span) -> Span {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Joins sorted spans that touch each other, and drops empty ones.
fn joined(spans: impl Iterator<Item = Span>) -> Vec<Span> {
    let mut all: Vec<Span> = Vec::new();
    for span in spans.filter(|span| !span.is_empty()) {
        match all.last_mut() {
            Some(last) if last.end >= span.start => last.end = last.end.max(span.end),
            _ => all.push(span),
        }
    }
    all
}
