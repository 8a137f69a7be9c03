//! The index as consensus sees it.

use std::sync::Arc;

use bytes::Bytes;
use nbos_consensus::{StateMachine, stored};
use nbos_mesh::codec::to_bytes;

use crate::client::IndexClient;
use crate::index::{Index, Put};
use crate::mirror::Mirror;

/// Of the group's commands and snapshots. A change of their structures needs a new number, and code that reads the old one.
pub(crate) const FORMAT: u8 = 1;

/// The format of commands from `Level::GAPS` on. They have the same structure, and give notebooks room in a full index.
pub(crate) const RESERVE_FORMAT: u8 = 2;

/// The state machine of a control node. It keeps the copy that the node's own [`IndexClient`] reads.
pub struct Machine(Arc<Mirror>);

impl Machine {
    pub fn of(index: &IndexClient) -> Self {
        Self(Arc::clone(&index.mirror))
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, index: u64, command: &[u8]) -> Bytes {
        self.try_apply(index, command).unwrap_or_default()
    }

    fn try_apply(&mut self, _index: u64, command: &[u8]) -> Result<Bytes, String> {
        let format = stored::split(command).0.clamp(FORMAT, RESERVE_FORMAT);
        let put = stored::decode::<Put>(format, command).map_err(|error| error.to_string())?;
        Ok(to_bytes(&self.0.change(|files| match format {
            FORMAT => files.put_with_reserve(put, 0),
            _ => files.put(put),
        })))
    }

    fn snapshot(&self) -> Bytes {
        stored::encode(FORMAT, &*self.0.read())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        let index = stored::decode::<Index>(FORMAT, snapshot).map_err(|error| error.to_string())?;
        self.0.change(|files| *files = index.complete());
        Ok(())
    }
}
