//! The chunks that a process may name: those whose bytes it has sent or was given.
//!
//! All users of a host share its store. A process that could name any chunk would learn whether another user has it, and would read it
//! after the next hand-over.

use std::collections::BTreeSet;
use std::sync::Arc;

use nbos_objects::{BlobId, Chunks};
use nbos_protocol::internal::{CodedError, ErrorCode};
use parking_lot::Mutex;

/// So many names are kept without a look at the store: half a megabyte.
const FEW: usize = 16_384;

/// The chunks of one process. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Known(Arc<Mutex<Names>>);

#[derive(Default)]
struct Names {
    ids: BTreeSet<BlobId>,
    /// Their number after the last look at the store.
    stored: usize,
}

impl Known {
    /// The process has these chunks. Names of chunks that were collected are forgotten from time to time.
    pub(crate) fn add(&self, ids: impl IntoIterator<Item = BlobId>, chunks: &Chunks) {
        let mut names = self.0.lock();
        if names.ids.len() > FEW.max(2 * names.stored) {
            names.ids.retain(|id| chunks.contains(id));
            names.stored = names.ids.len();
        }
        names.ids.extend(ids);
    }

    /// The answer does not depend on what the store has.
    pub(crate) fn check(&self, ids: impl IntoIterator<Item = BlobId>) -> Result<(), CodedError> {
        let names = self.0.lock();
        match ids.into_iter().find(|id| !names.ids.contains(id)) {
            Some(id) => {
                Err(ErrorCode::ChunkNotSent.error(format!("the process names chunk {id} without having sent it")))
            }
            None => Ok(()),
        }
    }
}
