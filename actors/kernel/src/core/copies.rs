//! This host's copy of the session's chunks. It is asked for until it is complete, however long a disk is full or a peer away: a move
//! relies on it.

use std::collections::BTreeSet;

use nbos_objects::BlobId;

use super::{Action, Log, Step};

#[derive(Default)]
pub(super) struct Copies {
    /// Chunks that committed changes have named, and that are not known to be here.
    wanted: BTreeSet<BlobId>,
    /// The chunks of the attempt that is under way.
    asked: Option<Vec<BlobId>>,
    /// Attempts in a row that left chunks missing.
    failures: u32,
}

impl Copies {
    pub(super) fn want(&mut self, chunks: impl IntoIterator<Item = BlobId>) {
        self.wanted.extend(chunks);
    }

    /// The wanted chunks that the session or its history still has, those of the present state first. No host keeps any others.
    pub(super) fn awaited(&self, log: &Log) -> Vec<BlobId> {
        let manifest = log.state().manifest();
        let mut kept: Vec<BlobId> = self.wanted.iter().copied().filter(|it| manifest.keeps(it)).collect();
        kept.sort_by_cached_key(|chunk| !manifest.is_live(chunk));
        kept
    }

    /// Begins the next attempt, if one is needed.
    pub(super) fn advance(&mut self, log: &Log, step: &mut Step) {
        if self.asked.is_some() || self.wanted.is_empty() {
            return;
        }
        let chunks = self.awaited(log);
        self.wanted = chunks.iter().copied().collect();
        if !chunks.is_empty() {
            self.asked = Some(chunks.clone());
            let failures = self.failures;
            step.push(Action::Pull { chunks, failures });
        }
    }

    /// The attempt is over. `missing`: the chunks that are not here, and that another host may still have.
    pub(super) fn pulled(&mut self, missing: Vec<BlobId>) {
        for chunk in self.asked.take().unwrap_or_default() {
            self.wanted.remove(&chunk);
        }
        self.failures = if missing.is_empty() {
            0
        } else {
            self.failures.saturating_add(1)
        };
        self.want(missing);
    }
}
