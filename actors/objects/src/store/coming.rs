//! Chunks on their way to this node, tracked so that none arrives twice: a chunk that a peer pushes is not fetched as well, and a chunk
//! that a call fetches is not pushed.
//!
//! Every missing chunk has at most one bringer: the first connection that asked about it and was told that it is not here, or the first
//! call that fetches it. Others wait, and look again when something has changed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use super::Store;
use crate::BlobId;
use crate::user::User;
use crate::wire::Has;

/// A bringer that has not brought a chunk in this time may have given it up, so another one may bring it. This is longer than a chunk that
/// is known to be lacking waits at a busy peer (32 of them at five a second), and no longer than that peer takes to notice that a
/// connection is dead.
const STALE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Coming {
    state: Mutex<State>,
    next_bringer: AtomicU64,
    /// Counts the chunks that have arrived and those that their bringers gave up.
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    chunks: BTreeMap<BlobId, (Bringer, Instant)>,
    /// The connections that push chunks here, each with the queue that tells it which chunks are waited for.
    lines: BTreeMap<Bringer, mpsc::Sender<BlobId>>,
}

/// A connection over which chunks are pushed here, or a call that fetches some.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bringer(u64);

/// Whether a call that fetches a chunk is to bring it itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// No: the chunk is here.
    Here,
    /// Yes: the calling one is its bringer now.
    Own,
    /// No: another connection or call is bringing it.
    Another,
}

impl Store {
    /// Registers a bringer. A connection that pushes chunks gives a queue for hints about chunks that calls here wait for.
    pub(crate) fn bringer(&self, hints: Option<mpsc::Sender<BlobId>>) -> Bringer {
        let bringer = Bringer(self.coming.next_bringer.fetch_add(1, Ordering::Relaxed));
        if let Some(hints) = hints {
            self.coming.state.lock().lines.insert(bringer, hints);
        }
        bringer
    }

    /// The answer to a peer that asks about a chunk. If the answer is that the chunk is not here, the peer's connection becomes its
    /// bringer.
    pub(crate) fn has(&self, id: &BlobId, user: Option<User>, bringer: Bringer, now: Instant) -> Has {
        // Answered under the lock. A bringer stores the chunk before it ends its turn, so the chunk is either here or on its way.
        let mut state = self.coming.state.lock();
        match self.touch_for(id, user, now) {
            Some(level) => Has::Held(level),
            None if state.take(id, bringer, now) => Has::Nothing,
            None => Has::Coming,
        }
    }

    /// Whether a call that fetches is to ask for a chunk.
    pub(crate) fn turn(&self, id: &BlobId, bringer: Bringer, now: Instant) -> Turn {
        let mut state = self.coming.state.lock();
        if self.touch(id, now).is_some() {
            return Turn::Here;
        }
        if state.take(id, bringer, now) {
            return Turn::Own;
        }
        Turn::Another
    }

    /// Tells the connection that pushes the chunk that a call here waits for it.
    pub(crate) fn hurry(&self, id: &BlobId) {
        let state = self.coming.state.lock();
        if let Some(hints) = state.chunks.get(id).and_then(|(other, _)| state.lines.get(other)) {
            // This is only a hint. When the queue is full, the chunk comes without it.
            let _ = hints.try_send(*id);
        }
    }

    /// Ends a bringer's turn: it brought the chunk, or could not.
    pub(crate) fn ended(&self, id: &BlobId, bringer: Bringer) {
        let mut state = self.coming.state.lock();
        if state.chunks.get(id).is_some_and(|(other, _)| *other == bringer) {
            state.chunks.remove(id);
        }
        drop(state);
        self.coming.changed.send_modify(|count| *count += 1);
    }

    /// Lets another bringer take a chunk whose bringer is too slow.
    pub(crate) fn overdue(&self, id: &BlobId) {
        self.coming.state.lock().chunks.remove(id);
    }

    /// Removes a bringer with all its turns.
    pub(crate) fn retire(&self, bringer: Bringer) {
        let mut state = self.coming.state.lock();
        state.lines.remove(&bringer);
        state.chunks.retain(|_, (other, _)| *other != bringer);
        drop(state);
        self.coming.changed.send_modify(|count| *count += 1);
    }

    /// Changes whenever a bringer's turn ends.
    pub(crate) fn arrivals(&self) -> watch::Receiver<u64> {
        self.coming.changed.subscribe()
    }
}

impl Coming {
    /// Forgets the turns for chunks that never came, because a later version had replaced them first.
    pub(super) fn forget_stale(&self, now: Instant) {
        self.state.lock().chunks.retain(|_, (_, since)| now < *since + STALE);
    }
}

impl State {
    /// Makes `bringer` the chunk's bringer, unless another one is.
    fn take(&mut self, id: &BlobId, bringer: Bringer, now: Instant) -> bool {
        let is_free = self
            .chunks
            .get(id)
            .is_none_or(|(other, since)| *other == bringer || now.saturating_duration_since(*since) >= STALE);
        if is_free {
            self.chunks.insert(*id, (bringer, now));
        }
        is_free
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::encoding::Encoded;
    use crate::store::Level;

    fn store() -> (TempDir, Store) {
        let dir = TempDir::new().expect("temporary directory");
        let store = Store::open(dir.path(), Instant::now()).expect("opens");
        (dir, store)
    }

    #[test]
    fn a_chunk_has_one_bringer_until_that_ends() {
        let ((_dir, store), now) = (store(), Instant::now());
        let (hints, mut hinted) = mpsc::channel(1);
        let (pushes, fetches) = (store.bringer(Some(hints)), store.bringer(None));
        let id = BlobId::of(b"bytes");
        assert_eq!(store.has(&id, None, pushes, now), Has::Nothing);
        assert_eq!(store.turn(&id, fetches, now), Turn::Another);
        store.hurry(&id);
        assert_eq!(
            hinted.try_recv(),
            Ok(id),
            "the pushing connection knows that a call waits for it"
        );
        assert_eq!(
            store.has(&id, None, pushes, now),
            Has::Nothing,
            "asked again, it is still the one"
        );
        store.retire(pushes);
        assert_eq!(store.turn(&id, fetches, now), Turn::Own);
        let again = store.bringer(None);
        assert_eq!(store.has(&id, None, again, now), Has::Coming);
        store
            .keep(id, &Encoded::of(b"bytes".as_slice().into()), None, now)
            .expect("keeps");
        store.ended(&id, fetches);
        assert_eq!(store.turn(&id, fetches, now), Turn::Here);
        assert_eq!(store.has(&id, None, again, now), Has::Held(Level::Stored));
    }

    #[test]
    fn one_that_takes_too_long_is_replaced() {
        let ((_dir, store), now) = (store(), Instant::now());
        let (slow, other) = (store.bringer(None), store.bringer(None));
        let id = BlobId::of(b"bytes");
        assert_eq!(store.turn(&id, slow, now), Turn::Own);
        assert_eq!(store.turn(&id, other, now), Turn::Another);
        assert_eq!(store.turn(&id, other, now + STALE), Turn::Own);
        assert_eq!(store.turn(&id, slow, now + STALE), Turn::Another);
        store.ended(&id, slow);
        assert_eq!(
            store.turn(&id, slow, now + STALE),
            Turn::Another,
            "it is not the first's any more"
        );
        store.overdue(&id);
        assert_eq!(store.turn(&id, slow, now + STALE), Turn::Own);
    }
}
