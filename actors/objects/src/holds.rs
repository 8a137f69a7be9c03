//! Chunks that are on their way into a log, so that a node can delete all others without waiting ten minutes.
//!
//! A node that wants to sweep asks every node for them. The asked node forgets what the asker has acknowledged of other chunks, except in
//! the last moments; the asker spares what was named, and what was touched lately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::BlobId;

/// A sweep spares chunks that were touched or held within this time: the way from a settlement to every replica's state takes seconds.
pub const SWEEP_GRACE: Duration = Duration::from_secs(30);

/// An acknowledgement younger than this stays good through a sweep. It may have taken 15 s to come, which leaves a margin to the grace.
pub(crate) const FRESH: Duration = Duration::from_secs(10);

/// By chunk: how many holds it has, and when one last ended.
#[derive(Default)]
pub struct Holds(BTreeMap<BlobId, (usize, Instant)>);

/// Keeps chunks from being swept on any node, until a while after it is dropped.
pub struct Hold {
    holds: Arc<Mutex<Holds>>,
    ids: Vec<BlobId>,
}

impl Holds {
    pub fn begin(&mut self, ids: &[BlobId], now: Instant) {
        for id in ids {
            self.0.entry(*id).or_insert((0, now)).0 += 1;
        }
    }

    pub fn end(&mut self, ids: &[BlobId], now: Instant) {
        for id in ids {
            self.0.entry(*id).and_modify(|entry| *entry = (entry.0 - 1, now));
        }
    }

    /// Forgets the holds that are over, and gives the chunks of the others.
    pub fn held(&mut self, now: Instant) -> BTreeSet<BlobId> {
        self.0
            .retain(|_, (count, ended)| *count > 0 || now.saturating_duration_since(*ended) < SWEEP_GRACE);
        self.0.keys().copied().collect()
    }
}

impl Hold {
    pub(crate) fn new(holds: &Arc<Mutex<Holds>>, ids: &[BlobId]) -> Self {
        holds.lock().begin(ids, Instant::now());
        Self {
            holds: Arc::clone(holds),
            ids: ids.to_vec(),
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.holds.lock().end(&self.ids, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_is_held_until_a_while_after_its_last_hold() {
        let (holds, one, other) = (Arc::default(), BlobId::of(b"1"), BlobId::of(b"2"));
        let (_long, short) = (Hold::new(&holds, &[one]), Hold::new(&holds, &[one, other]));
        drop(short);
        assert_eq!(holds.lock().held(Instant::now()), [one, other].into());
        assert_eq!(holds.lock().held(Instant::now() + SWEEP_GRACE), [one].into());
    }
}
