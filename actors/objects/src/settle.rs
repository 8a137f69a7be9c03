//! Waits until chunks are safe on enough hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nbos_mesh::NodeName;

use crate::handle::blocking;
use crate::push::{Peer, Pushes};
use crate::push_queue::{Outcome, Rank};
use crate::store::Level;
use crate::user::User;
use crate::wire::Refusal;
use crate::{BlobId, Durability, Error};

/// Changes up to this size are on the disks before they are acknowledged. Flushing so little takes a disk a few milliseconds.
const SMALL: u64 = 1 << 20;
/// After this time without progress all peers are asked, and not only as many as are needed. This is longer than a heartbeat, so that a
/// short stall does not send a second copy.
const HEDGE: Duration = Duration::from_millis(400);

/// The chunks that a call settles, and how.
pub(crate) struct Settling {
    pushes: Arc<Pushes>,
    peers: Vec<Arc<Peer>>,
    /// How many peers must hold the chunks. If this is more than there are peers, the call waits until its deadline and ends with an error.
    need: usize,
    /// The chunks, with their bytes on the disk.
    chunks: BTreeMap<BlobId, u64>,
    level: Level,
    rank: Rank,
    began: Instant,
    user: Option<User>,
}

/// How safe a change of so many bytes has to be before it is acknowledged.
pub(crate) fn level_for(sync: Durability, bytes: u64) -> Level {
    match sync {
        Durability::Background if bytes > SMALL => Level::Stored,
        Durability::Background | Durability::Always => Level::Durable,
    }
}

impl Settling {
    /// Starts a settlement. Waits for chunks that are being stored right now.
    pub(crate) async fn begin(
        pushes: &Arc<Pushes>,
        ids: &[BlobId],
        peers: &[NodeName],
        need: usize,
        level_for: impl FnOnce(u64) -> Level,
        user: Option<User>,
    ) -> Result<Self, Error> {
        let mut changed = pushes.changed.subscribe();
        let mut chunks = BTreeMap::new();
        let now = Instant::now();
        for id in ids {
            while pushes.write_buffer.is_arriving(id) && !pushes.store.contains(id) {
                changed.changed().await.map_err(|_| Error::NotFound(*id))?;
            }
            pushes.store.touch(id, now);
            chunks.insert(*id, pushes.store.len(id).ok_or(Error::NotFound(*id))?);
        }
        let total = chunks.values().sum();
        let level = level_for(total);
        let mut names = BTreeSet::new();
        let fresh = peers.iter().filter(|name| names.insert(*name));
        let mut peers: Vec<Arc<Peer>> = fresh.map(|name| pushes.peer(name)).collect();
        // Peers that can be reached come first, then those that have most of the chunks, then the order given.
        let held = |peer: &Peer| chunks.keys().filter(|id| peer.held(id).is_some()).count();
        peers.sort_by_cached_key(|peer| (!pushes.dialer.is_up(&peer.name), usize::MAX - held(peer)));
        Ok(Self {
            pushes: Arc::clone(pushes),
            peers,
            need,
            chunks,
            level,
            rank: Rank::awaited(total),
            began: now,
            user,
        })
    }

    /// Returns when enough peers hold every chunk. The other peers get the chunks in the background.
    pub(crate) async fn run(&self) -> Result<(), Error> {
        let flush = async {
            if self.level < Level::Durable {
                return Ok(());
            }
            let (store, ids) = (
                Arc::clone(&self.pushes.store),
                self.chunks.keys().copied().collect::<Vec<_>>(),
            );
            blocking(move || store.flush(&ids)).await
        };
        let (flushed, held) = tokio::join!(flush, self.until_held());
        flushed.and(held)
    }

    async fn until_held(&self) -> Result<(), Error> {
        let mut changed = self.pushes.changed.subscribe();
        let mut open: Vec<BlobId> = self.chunks.keys().copied().collect();
        let mut asked = self.need.min(self.peers.len());
        self.want(&open, &self.peers[..asked], self.rank);
        self.want(&open, &self.peers[asked..], Rank::FOLLOW);
        while self.drop_held(&mut open) {
            let before = open.len();
            let progress = async {
                loop {
                    changed.borrow_and_update();
                    self.check(&open)?;
                    self.drop_held(&mut open);
                    if open.is_empty() {
                        return Ok(());
                    }
                    if changed.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            };
            if let Ok(ended) = tokio::time::timeout(HEDGE, progress).await {
                return ended;
            }
            if open.len() == before {
                asked = self.peers.len();
            }
            // Chunks that were refused or given up are wanted again, because the peer may take them now.
            self.want(&open, &self.peers[..asked], self.rank);
        }
        Ok(())
    }

    fn want(&self, open: &[BlobId], peers: &[Arc<Peer>], rank: Rank) {
        for peer in peers {
            for id in open {
                if peer.held(id) < Some(self.level) {
                    self.pushes
                        .want(peer, *id, self.chunks[id], rank, self.level, self.user);
                }
            }
        }
    }

    /// Drops chunks from the end of the list that enough peers hold. True while any chunk is left. So each chunk is checked once.
    fn drop_held(&self, open: &mut Vec<BlobId>) -> bool {
        while let Some(id) = open.last() {
            if self.holders(id) < self.need {
                return true;
            }
            open.pop();
        }
        false
    }

    fn holders(&self, id: &BlobId) -> usize {
        let holds = |peer: &&Arc<Peer>| peer.held(id) >= Some(self.level);
        self.peers.iter().filter(holds).count()
    }

    /// Returns an error when waiting cannot help: a chunk is not here any more, or the disks of too many peers are full.
    fn check(&self, open: &[BlobId]) -> Result<(), Error> {
        let Some(id) = open.last() else { return Ok(()) };
        if !self.pushes.store.contains(id) {
            return Err(Error::Corrupt(*id));
        }
        let is_full = |peer: &&Arc<Peer>| {
            peer.refused(id, self.began) == Some(Outcome::Refused(Refusal::NoSpace)) && peer.held(id).is_none()
        };
        let full: Vec<&Arc<Peer>> = self.peers.iter().filter(is_full).collect();
        match full.first() {
            Some(peer) if self.peers.len() - full.len() < self.need => Err(Error::NoSpace {
                id: *id,
                host: peer.name.to_string(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Says why the chunks are not settled at the deadline.
    pub(crate) fn complaint(&self) -> Error {
        let open = self.chunks.keys().find(|id| self.holders(id) < self.need);
        let Some(id) = open else {
            // Enough peers hold the chunks, so this node's own disk is late.
            let id = *self.chunks.keys().next().expect("invariant: what is late is not empty");
            return Error::Late {
                id,
                reasons: "the disk of this host is too slow".to_owned(),
            };
        };
        let mut reasons = Vec::new();
        for peer in self.peers.iter().filter(|peer| peer.held(id) < Some(self.level)) {
            let reason = match peer.refused(id, self.began) {
                Some(Outcome::Refused(Refusal::NoSpace)) => {
                    return Error::NoSpace {
                        id: *id,
                        host: peer.name.to_string(),
                    };
                }
                Some(Outcome::Refused(refusal)) => format!("{refusal:?}"),
                Some(Outcome::Late | Outcome::Held(_)) | None => {
                    let failure = peer.failure.lock().clone();
                    failure.unwrap_or_else(|| "no acknowledgement yet".to_owned())
                }
            };
            reasons.push(format!("{}: {reason}", peer.name));
        }
        Error::NotEnough {
            id: *id,
            need: self.need,
            acknowledged: self.holders(id),
            reasons: reasons.join("; "),
        }
    }
}

impl Drop for Settling {
    /// The call has ended. Chunks that are still on their way go on in the background.
    fn drop(&mut self) {
        for peer in &self.peers {
            for (id, bytes) in &self.chunks {
                self.pushes.demote(peer, id, *bytes);
            }
        }
    }
}
