//! The way of a session's chunks from their capture to the log, and from there to the garbage.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use nbos_protocol::internal::ADMIN;
use nbos_protocol::{KernelId, Refusal, Version};

use super::Chunks;
use crate::holds::Holder;
use crate::user::User;
use crate::{BlobId, Hold};

/// A sweep asks every node, so it is made for two full chunks at least. Less garbage waits for the next sweep, or for ten minutes.
const WORTH_A_SWEEP: u64 = 8 << 20;

/// The state of one replica between its changes.
#[derive(Default)]
pub(super) struct Ledger {
    /// The chunks of the settled change, while the log may still take it.
    settled: Option<Hold>,
    /// Bytes that may have become garbage since the last sweep that this replica asked for.
    garbage: u64,
    /// Bytes that have ever left the session.
    pub(super) released: u64,
}

impl Chunks {
    /// For the replica of a session.
    #[must_use]
    pub fn of_session(self, kernel: KernelId) -> Self {
        let holder = Holder::Session(kernel);
        Self { holder, ..self }
    }

    /// For a user who must not learn which chunks other users have: times and counts do not depend on those. The admin needs no name.
    #[must_use]
    pub fn of_user(self, name: &str) -> Self {
        let user = (name != ADMIN).then(|| User::named(name));
        Self { user, ..self }
    }

    /// As [`Self::take_in`], for a chunk of the session's process. The hold goes to [`Self::end_capture`].
    pub async fn capture(&self, id: BlobId, raw: Bytes, waits: impl Fn(Refusal)) -> Result<Hold, Refusal> {
        let hold = self.objects.node.hold(self.holder, &[id]);
        self.ingest(id, raw, waits).await.map(|()| hold)
    }

    /// Comes after the replica was told of the change that these chunks were captured for.
    pub fn end_capture(&self, holds: Vec<Hold>) {
        let mut capture = self.progress.lock();
        capture.is_complete = true;
        if self.holds_back.load(Ordering::Relaxed) && !holds.is_empty() {
            // No peer has these chunks, and the replica keeps them here unless a later capture replaces them first.
            self.ledger.lock().garbage += capture.bytes;
            holds.into_iter().for_each(Hold::cancel);
        }
    }

    /// As [`Self::settle`], for a change that goes into the session's log. Its chunks stay held until [`Self::end_change`].
    pub async fn settle_change(&self, ids: &[BlobId], bytes: u64, waits: impl Fn(Refusal)) -> Result<(), Refusal> {
        self.settle_for(self.holder, ids, bytes, waits).await?;
        self.ledger.lock().settled = Some(self.objects.node.hold(self.holder, ids));
        Ok(())
    }

    /// The settled change is committed or void. `version` is the state that the replica has applied, and `keeps` tells its chunks.
    pub fn end_change(&self, version: Version, keeps: impl Fn(&BlobId) -> bool) {
        let Some(hold) = self.ledger.lock().settled.take() else {
            return;
        };
        let ids = hold.ids().to_vec();
        drop(hold);
        if let Holder::Session(kernel) = self.holder
            && ids.iter().all(keeps)
        {
            self.objects.node.holds.lock().logged(kernel, version, &ids);
        }
    }

    /// Tells the bytes of all chunks that have ever left the session, and starts a sweep when that is worth it.
    pub fn note_released(&self, released: u64) {
        let mut ledger = self.ledger.lock();
        // A snapshot begins the count again, and may have released as much.
        ledger.garbage += released.abs_diff(std::mem::replace(&mut ledger.released, released));
        if ledger.garbage >= WORTH_A_SWEEP {
            ledger.garbage = 0;
            self.objects.collect_soon();
        }
    }

    /// As [`crate::Objects::hold_for_reading`].
    pub fn hold_for_reading(&self, ids: &[BlobId]) -> Hold {
        self.objects.hold_for_reading(ids)
    }

    /// How many of the chunks are not on this host, as far as the user may know.
    pub fn count_missing(&self, ids: &[BlobId]) -> usize {
        let store = &self.objects.node.store;
        ids.iter().filter(|id| !store.contains_for(id, self.user)).count()
    }

    /// Whether the chunk is stored on this host.
    pub fn contains(&self, id: &BlobId) -> bool {
        self.objects.contains(id)
    }
}
