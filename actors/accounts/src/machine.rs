//! The book as consensus sees it.

use std::sync::Arc;

use bytes::Bytes;
use nbos_consensus::{StateMachine, stored};
use nbos_mesh::codec::to_bytes;
use parking_lot::RwLock;
use serde::de::DeserializeOwned;

use crate::book::{Book, Entry};

/// Of the group's entries and snapshots. A change of their structures needs a new number, and code that reads the old one.
pub(crate) const FORMAT: u8 = 2;

/// A control node's copy of the book. Clones share it: the group writes, the accountant reads.
#[derive(Clone, Default)]
pub struct Machine(pub(crate) Arc<RwLock<Book>>);

impl StateMachine for Machine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Bytes {
        self.try_apply(index, command).unwrap_or_default()
    }

    fn try_apply(&mut self, _index: u64, command: &[u8]) -> Result<Bytes, String> {
        let entry = Entry::read(command).map_err(|error| error.to_string())?;
        Ok(to_bytes(&self.0.write().apply(entry)))
    }

    fn snapshot(&self) -> Bytes {
        stored::encode(FORMAT, &*self.0.read())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        *self.0.write() = Book::read(snapshot).map_err(|error| error.to_string())?;
        Ok(())
    }
}

/// A value that is read in all its formats.
pub(crate) trait Stored: DeserializeOwned {
    fn read_released(bytes: &[u8]) -> Result<Self, stored::Unreadable>;

    fn read(bytes: &[u8]) -> Result<Self, stored::Unreadable> {
        match stored::split(bytes) {
            (1, _) => Self::read_released(bytes),
            _ => stored::decode(FORMAT, bytes),
        }
    }
}
