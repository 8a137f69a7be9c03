//! Decides which chunks are garbage: the pure part of a collection, without clock or disk.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::BlobId;
use crate::holds::SWEEP_GRACE;

/// How long a chunk is kept that no session refers to. This is much longer than the way from `ingest` to the log entry that names the
/// chunk, which ends with the deadlines of a settlement (minutes) and a proposal (seconds).
pub(crate) const GRACE: Duration = Duration::from_secs(600);

/// The chunks that all nodes held at one moment.
pub struct Sweep {
    asked: Instant,
    held: BTreeSet<BlobId>,
}

/// The chunks that a node's sessions and files refer to, as they are gathered for one collection.
pub struct Census {
    live: BTreeSet<BlobId>,
    sweep: Option<Sweep>,
}

/// The rule by which one collection drops chunks.
pub struct Retention {
    pub(crate) keep: BTreeSet<BlobId>,
    pub(crate) at: Instant,
    pub(crate) grace: Duration,
}

impl Sweep {
    /// None while a node that has found chunks at its start may still be reading the logs that refer to them.
    #[doc(hidden)]
    pub fn begin(now: Instant, found_chunks_at: Option<Instant>) -> Option<Self> {
        let may = found_chunks_at.is_none_or(|start| now >= start + GRACE);
        may.then(|| Self {
            asked: now,
            held: BTreeSet::new(),
        })
    }

    /// Takes one node's answer.
    #[doc(hidden)]
    pub fn spare(&mut self, held: impl IntoIterator<Item = BlobId>) {
        self.held.extend(held);
    }
}

impl Census {
    /// With a sweep, chunks go after [`SWEEP_GRACE`] instead of ten minutes.
    pub fn new(sweep: Option<Sweep>) -> Self {
        let live = BTreeSet::new();
        Self { live, sweep }
    }

    /// These chunks stay.
    pub fn count(&mut self, chunks: impl IntoIterator<Item = BlobId>) {
        self.live.extend(chunks);
    }

    /// Notes that a replica has not applied its whole log. It may refer to more chunks than it says, so young ones stay.
    pub fn doubt(&mut self) {
        self.sweep = None;
    }

    /// Whether young chunks would go.
    pub fn is_sweep(&self) -> bool {
        self.sweep.is_some()
    }

    /// `held` are the chunks that this node holds now.
    #[doc(hidden)]
    pub fn retention(self, held: BTreeSet<BlobId>, now: Instant) -> Retention {
        let mut keep = self.live;
        keep.extend(held);
        let (at, grace) = match self.sweep {
            Some(sweep) => {
                keep.extend(sweep.held);
                (sweep.asked, SWEEP_GRACE)
            }
            None => (now, GRACE),
        };
        Retention { keep, at, grace }
    }
}

impl Retention {
    /// `touched` is when a call or a peer last relied on the chunk.
    pub fn drops(&self, id: &BlobId, touched: Instant) -> bool {
        !self.keep.contains(id) && self.at.saturating_duration_since(touched) >= self.grace
    }
}
