//! Decides which chunks are garbage: the pure part of a collection, without clock or disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use nbos_mesh::{NodeName, Peer};
use nbos_protocol::{KernelId, Version};

use crate::BlobId;
use crate::holds::Held;

/// How long a chunk is kept that no session refers to, unless a sweep shows that it is garbage. This is much longer than the way from
/// `ingest` to the log entry that names the chunk, which ends with the deadlines of a settlement (minutes) and a proposal (seconds).
pub(crate) const GRACE: Duration = Duration::from_secs(600);

/// The chunks that the nodes held at one moment.
pub struct Sweep {
    asked: Instant,
    held: Held,
    answered: BTreeSet<Peer>,
}

/// The processes of peers that may rely on chunks of this node, each with the time at which it was last told of one.
#[derive(Debug, Default)]
pub struct Dependents {
    peers: BTreeMap<Peer, Instant>,
    /// The start of this node, if it found chunks then. Their dependents are not known, and their logs may not have been read yet.
    found_chunks_at: Option<Instant>,
}

/// The chunks that a node's sessions and files refer to, as they are gathered for one collection.
pub struct Census {
    live: BTreeSet<BlobId>,
    versions: BTreeMap<KernelId, Version>,
    sweep: Option<Sweep>,
}

/// The rule by which one collection drops chunks.
pub struct Retention {
    pub(crate) live: BTreeSet<BlobId>,
    pub(crate) held: BTreeSet<BlobId>,
    pub(crate) at: Instant,
    /// The time of a sweep's question.
    pub(crate) asked: Option<Instant>,
    /// The sweep says nothing of chunks that had arrived by this time, because a peer that did not answer may rely on them.
    pub(crate) unheard: Option<Instant>,
}

/// The times that decide about a chunk.
#[derive(Clone, Copy, Debug)]
pub struct Age {
    pub arrived: Instant,
    /// When a call or a peer last relied on the chunk.
    pub touched: Instant,
}

impl Sweep {
    #[doc(hidden)]
    pub fn begin(now: Instant, own: Held) -> Self {
        Self {
            asked: now,
            held: own,
            answered: BTreeSet::new(),
        }
    }

    /// Takes one peer's answer.
    #[doc(hidden)]
    pub fn spare(&mut self, peer: Peer, held: Held) {
        self.held.firm.extend(held.firm);
        self.held.logged.extend(held.logged);
        self.answered.insert(peer);
    }
}

impl Dependents {
    pub fn new(found_chunks_at: Option<Instant>) -> Self {
        Self {
            peers: BTreeMap::new(),
            found_chunks_at,
        }
    }

    /// Comes before a peer is told that chunks are here.
    pub fn note(&mut self, peer: &Peer, now: Instant) {
        self.peers.retain(|_, told| now < *told + GRACE);
        self.peers.insert(peer.clone(), now);
    }

    /// Whether a process of this node may rely on chunks here.
    pub(crate) fn may_include(&self, node: &NodeName, now: Instant) -> bool {
        let of_node = self.peers.iter().filter(|(peer, _)| peer.node == *node);
        let mut told = of_node.map(|(_, told)| *told).chain(self.found_chunks_at);
        told.any(|told| now < told + GRACE)
    }

    /// The last time at which a peer that is not among the answers was told of a chunk, while that still matters.
    fn unheard(&self, answered: &BTreeSet<Peer>, now: Instant) -> Option<Instant> {
        let silent = self.peers.iter().filter(|(peer, _)| !answered.contains(peer));
        let told = silent.map(|(_, told)| *told).chain(self.found_chunks_at);
        told.filter(|told| now < *told + GRACE).max()
    }
}

impl Census {
    /// With a sweep, chunks go at once instead of after ten minutes.
    pub fn new(sweep: Option<Sweep>) -> Self {
        Self {
            live: BTreeSet::new(),
            versions: BTreeMap::new(),
            sweep,
        }
    }

    /// These chunks stay.
    pub fn count(&mut self, chunks: impl IntoIterator<Item = BlobId>) {
        self.live.extend(chunks);
    }

    /// These chunks stay, and they are all that the session needs of its changes up to this version.
    pub fn count_session(&mut self, kernel: KernelId, version: Version, chunks: impl IntoIterator<Item = BlobId>) {
        self.versions.insert(kernel, version);
        self.count(chunks);
    }

    /// Notes that a replica has not applied its whole log. It may refer to more chunks than it says, so young ones stay.
    pub fn doubt(&mut self) {
        self.sweep = None;
    }

    /// Whether young chunks would go.
    pub fn is_sweep(&self) -> bool {
        self.sweep.is_some()
    }

    /// `own` are the chunks that this node holds now.
    #[doc(hidden)]
    pub fn retention(self, own: Held, dependents: &Dependents, now: Instant) -> Retention {
        let sweep = self.sweep.as_ref();
        let asked = sweep.map(|sweep| sweep.asked);
        let unheard = sweep.and_then(|sweep| dependents.unheard(&sweep.answered, now));
        let mut held = BTreeSet::new();
        for Held { firm, logged } in self.sweep.map(|sweep| sweep.held).into_iter().chain([own]) {
            held.extend(firm);
            let is_news = |(_, kernel, version): &(_, _, _)| self.versions.get(kernel) < Some(version);
            held.extend(logged.into_iter().filter(is_news).map(|(id, ..)| id));
        }
        Retention {
            live: self.live,
            held,
            at: now,
            asked,
            unheard,
        }
    }
}

impl Retention {
    pub fn drops(&self, id: &BlobId, age: Age) -> bool {
        let is_swept = self.asked.is_some_and(|asked| age.touched < asked) && self.unheard < Some(age.arrived);
        !self.live.contains(id) && !self.held.contains(id) && (is_swept || age.touched + GRACE <= self.at)
    }
}

#[cfg(test)]
mod tests {
    use nbos_mesh::Incarnation;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn peer(incarnation: u64) -> Peer {
        let (node, incarnation) = ("b".into(), Incarnation(incarnation));
        Peer { node, incarnation }
    }

    fn since(arrived: Instant) -> Age {
        let touched = arrived;
        Age { arrived, touched }
    }

    #[test]
    fn a_logged_chunk_stays_on_a_host_whose_replica_is_behind() {
        let (start, id, kernel) = (Instant::now(), BlobId::of(b"1"), KernelId::random());
        let drops = |version: Option<u64>, age| {
            let (mut sweep, mut held) = (Sweep::begin(start + SECOND, Held::default()), Held::default());
            held.logged.push((id, kernel, Version(5)));
            sweep.spare(peer(1), held);
            let mut census = Census::new(Some(sweep));
            if let Some(version) = version {
                census.count_session(kernel, Version(version), []);
            }
            let retention = census.retention(Held::default(), &Dependents::default(), start + 2 * SECOND);
            retention.drops(&id, age)
        };
        let dropped = [None, Some(4), Some(5), Some(6)].map(|version| drops(version, since(start)));
        assert_eq!(dropped, [false, false, true, true]);
        assert!(!drops(Some(6), since(start + SECOND)), "touched since the question");
    }

    #[test]
    fn a_silent_peer_protects_only_the_chunks_that_it_may_know_of() {
        let (start, mut dependents) = (Instant::now(), Dependents::default());
        dependents.note(&peer(1), start + SECOND);
        let drops = |answer: Option<Peer>, now: Instant| {
            let mut sweep = Sweep::begin(now, Held::default());
            if let Some(peer) = answer {
                sweep.spare(peer, Held::default());
            }
            let retention = Census::new(Some(sweep)).retention(Held::default(), &dependents, now);
            [start, start + 2 * SECOND].map(|arrived| retention.drops(&BlobId::of(b"1"), since(arrived)))
        };
        let (soon, later) = (start + 3 * SECOND, start + GRACE / 2);
        assert_eq!(drops(Some(peer(1)), soon), [true, true]);
        assert_eq!(drops(Some(peer(2)), soon), [false, true], "it has lost its holds");
        assert_eq!(drops(None, later), [false, true]);
        assert_eq!(drops(None, start + GRACE), [true, true]);
    }
}
