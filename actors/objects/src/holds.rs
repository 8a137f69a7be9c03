//! Chunks that are on their way into a log or are being read, so that a node can delete all others at once.
//!
//! A node that wants to sweep asks every node for them. The asked node forgets what the asker has acknowledged of other chunks. The asker
//! spares what was named, and what was touched since its question.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_protocol::{KernelId, Version};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::BlobId;

/// A hold lasts for this time after it is dropped: the way from a settlement to every replica's state takes seconds.
pub const SWEEP_GRACE: Duration = Duration::from_secs(30);

/// The holds of one node.
#[derive(Default)]
pub struct Holds(BTreeMap<(BlobId, Holder), Entry>);

/// The kinds of holds, which differ in how they end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// The hold lasts for the grace after its end.
    Writer,
    /// The hold has no grace.
    Reader,
    /// The hold is for a change of this session. Its grace does not bind a host that has applied the change.
    Session(KernelId),
}

struct Entry {
    count: usize,
    grace_ends: Instant,
    /// The version of the holder's session that has the chunk.
    logged: Option<Version>,
}

/// The chunks that a node holds at one moment.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Every host keeps these.
    pub firm: BTreeSet<BlobId>,
    /// A host keeps these unless its replica of the session has this version or a later one.
    pub logged: Vec<(BlobId, KernelId, Version)>,
}

/// Keeps chunks from being swept on any node.
pub struct Hold {
    holds: Arc<Mutex<Holds>>,
    holder: Holder,
    ids: Vec<BlobId>,
}

impl Holds {
    pub fn begin(&mut self, holder: Holder, ids: &[BlobId], now: Instant) {
        for id in ids {
            let entry = self.0.entry((*id, holder)).or_insert(Entry {
                count: 0,
                grace_ends: now,
                logged: None,
            });
            entry.count += 1;
        }
    }

    pub fn end(&mut self, holder: Holder, ids: &[BlobId], now: Instant) {
        self.cancel(holder, ids);
        if holder != Holder::Reader {
            self.change(holder, ids, |entry| {
                (entry.grace_ends, entry.logged) = (now + SWEEP_GRACE, None);
            });
        }
    }

    /// Notes that this version of a session has the chunks.
    pub fn logged(&mut self, kernel: KernelId, version: Version, ids: &[BlobId]) {
        self.change(Holder::Session(kernel), ids, |entry| entry.logged = Some(version));
    }

    /// Forgets the holds that are over, and gives the chunks of the others.
    pub fn held(&mut self, now: Instant) -> Held {
        self.0.retain(|_, entry| entry.count > 0 || now < entry.grace_ends);
        let mut held = Held::default();
        for ((id, holder), entry) in &self.0 {
            match (holder, entry.logged) {
                (Holder::Session(kernel), Some(version)) if entry.count == 0 => {
                    held.logged.push((*id, *kernel, version));
                }
                _ => drop(held.firm.insert(*id)),
            }
        }
        held
    }

    /// Ends holds without a grace.
    fn cancel(&mut self, holder: Holder, ids: &[BlobId]) {
        self.change(holder, ids, |entry| entry.count -= 1);
    }

    fn change(&mut self, holder: Holder, ids: &[BlobId], change: impl Fn(&mut Entry)) {
        for id in ids {
            if let Some(entry) = self.0.get_mut(&(*id, holder)) {
                change(entry);
            }
        }
    }
}

impl Hold {
    pub(crate) fn new(holds: &Arc<Mutex<Holds>>, holder: Holder, ids: &[BlobId]) -> Self {
        holds.lock().begin(holder, ids, Instant::now());
        Self {
            holds: Arc::clone(holds),
            holder,
            ids: ids.to_vec(),
        }
    }

    pub(crate) fn ids(&self) -> &[BlobId] {
        &self.ids
    }

    /// Ends the hold without a grace.
    pub(crate) fn cancel(mut self) {
        let ids = std::mem::take(&mut self.ids);
        self.holds.lock().cancel(self.holder, &ids);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.holds.lock().end(self.holder, &self.ids, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_is_held_until_a_while_after_its_last_hold() {
        let (holds, one, other) = (Arc::default(), BlobId::of(b"1"), BlobId::of(b"2"));
        let hold = |holder, ids: &[BlobId]| Hold::new(&holds, holder, ids);
        let (_long, short) = (hold(Holder::Writer, &[one]), hold(Holder::Writer, &[one, other]));
        drop(short);
        drop(hold(Holder::Reader, &[BlobId::of(b"read")]));
        hold(Holder::Writer, &[BlobId::of(b"cancelled")]).cancel();
        assert_eq!(holds.lock().held(Instant::now()).firm, [one, other].into());
        assert_eq!(holds.lock().held(Instant::now() + SWEEP_GRACE).firm, [one].into());
    }

    #[test]
    fn a_logged_chunk_is_firm_again_when_the_next_change_has_it() {
        let (mut holds, now, kernel) = (Holds::default(), Instant::now(), KernelId::random());
        let (session, ids) = (Holder::Session(kernel), [BlobId::of(b"1")]);
        holds.begin(session, &ids, now);
        holds.end(session, &ids, now);
        holds.logged(kernel, Version(4), &ids);
        let held = holds.held(now);
        assert_eq!((held.firm.len(), held.logged), (0, vec![(ids[0], kernel, Version(4))]));
        holds.begin(session, &ids, now);
        assert_eq!(holds.held(now).firm, ids.into());
        holds.end(session, &ids, now);
        assert_eq!(holds.held(now).firm, ids.into());
    }
}
