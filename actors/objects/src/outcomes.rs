//! One peer's answers about chunks, and for how long they count. Pure: the time is a parameter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::BlobId;
use crate::push_queue::Outcome;
use crate::store::Level;

/// How long an acknowledgement counts before the peer is asked again. This is half of the time for which a peer keeps a chunk that no
/// session refers to.
const TRUST: Duration = Duration::from_secs(300);
/// Outcomes remembered for a peer before old ones are forgotten.
const MAX_OUTCOMES: usize = 65_536;

#[derive(Default)]
pub struct Outcomes(BTreeMap<BlobId, (Outcome, Instant)>);

impl Outcomes {
    pub fn note(&mut self, news: Vec<(BlobId, Outcome)>, now: Instant) {
        self.0
            .extend(news.into_iter().map(|(id, outcome)| (id, (outcome, now))));
        if self.0.len() > MAX_OUTCOMES {
            self.0
                .retain(|_, (_, at)| now.saturating_duration_since(*at) < TRUST / 10);
        }
    }

    /// How safe the chunk is at the peer, if the peer said so recently.
    pub fn held(&self, id: &BlobId, now: Instant) -> Option<Level> {
        match self.0.get(id) {
            Some((Outcome::Held(level), at)) if now.saturating_duration_since(*at) < TRUST => Some(*level),
            Some(_) | None => None,
        }
    }

    /// Why the peer did not take the chunk, if it said so after `after`.
    pub(crate) fn refused(&self, id: &BlobId, after: Instant) -> Option<Outcome> {
        match self.0.get(id) {
            Some((outcome @ (Outcome::Refused(_) | Outcome::Late), at)) if *at >= after => Some(outcome.clone()),
            Some(_) | None => None,
        }
    }

    /// Forgets the acknowledgements that a sweep of the peer may make untrue. It spares the chunks that are `held`.
    pub fn expect_sweep(&mut self, held: &BTreeSet<BlobId>) {
        self.0.retain(|id, _| held.contains(id));
    }

    pub(crate) fn forget(&mut self, id: &BlobId) {
        self.0.remove(id);
    }
}
