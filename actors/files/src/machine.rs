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
        let put = stored::decode::<Put>(FORMAT, command).map_err(|error| error.to_string())?;
        Ok(to_bytes(&self.0.change(|files| files.put(put))))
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
