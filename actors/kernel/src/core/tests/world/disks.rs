//! The hosts' chunk stores, on disks that may be full or stand still. The real code of `nbos_objects` decides what is pushed, which
//! acknowledgements count, what is fetched where and what is garbage. Files and connections are models.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nbos_objects::decisions::{self, FetchPlan, Followers, Has, Holds, Level, Outcomes, PushQueue, Rank, Source, Step};
use nbos_objects::{BlobId, Census, MAX_CHUNK, Sweep};
use nbos_protocol::{Code, Member, Refusal};

use super::hosts::What;
use super::{HOSTS, World, position};
use crate::core::{Arrival, Event};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Fine,
    /// It takes no chunk, and says so.
    Full,
    /// It takes none, and its garbage stays too.
    Stalled,
}

/// The part of a host's store that is in memory.
#[derive(Default)]
pub(super) struct Transfers {
    holds: Holds,
    /// The chunks of the change at hand, each of which has a hold.
    change: Vec<BlobId>,
    peers: BTreeMap<usize, Peer>,
}

#[derive(Default)]
struct Peer {
    queue: PushQueue,
    outcomes: Outcomes,
}

pub(super) fn no_room() -> Refusal {
    Refusal::new(Code::ChunkDiskFull, "full")
}

impl World {
    /// The process has handed over a chunk of the change that it captures.
    pub(super) fn take_in(&mut self, node: usize, chunk: BlobId) {
        self.keep(node, chunk);
        self.spread(node, &[chunk], Rank::FIRST);
    }

    /// One attempt to bring a change's chunks to a majority of each set of members that the executor knows.
    pub(super) fn store(&mut self, node: usize, change: Arrival, chunks: Vec<BlobId>) {
        self.spread(node, &chunks, Rank::awaited(MAX_CHUNK));
        let (now, membership) = (instant(self.now), &self.nodes[node].membership);
        let is_on_quorums = |has: &dyn Fn(usize, &BlobId) -> bool| {
            let has_all = |member: &&&Member| chunks.iter().all(|chunk| has(position(&member.host), chunk));
            let quorums = membership.quorums();
            quorums
                .iter()
                .all(|members| members.iter().filter(has_all).count() * 2 > members.len())
        };
        let has = |host: usize, chunk: &BlobId| self.nodes[host].chunks.contains_key(chunk);
        let is_settled = is_on_quorums(&|host, chunk| match self.nodes[node].transfers.peers.get(&host) {
            Some(peer) => peer.outcomes.held(chunk, now).is_some(),
            None => host == node && has(node, chunk),
        });
        assert!(
            !is_settled || is_on_quorums(&has),
            "an acknowledgement counts for a chunk that was collected"
        );
        let result = if is_settled {
            Ok(())
        } else if !self.calm && self.chance.one_in(3) {
            self.counts.note("a change was not stored", true);
            Err(no_room())
        } else {
            self.begin(node, What::Store { change, chunks });
            let failure = no_room();
            self.step(node, Event::StoreWaits { change, failure });
            return;
        };
        let transfers = &mut self.nodes[node].transfers;
        transfers.holds.end(&std::mem::take(&mut transfers.change), now);
        self.step(node, Event::Stored { change, result });
    }

    /// Copies chunks from the members' hosts. Returns those that may come later, and those of which every member says that it lacks them.
    pub(super) fn bring(&mut self, node: usize, mut chunks: Vec<BlobId>) -> (Vec<BlobId>, Vec<BlobId>) {
        chunks.retain(|chunk| !self.touch(node, chunk));
        let mut peers = self.peers_of(node);
        let mut plan = FetchPlan::new(chunks.clone(), peers.iter().copied().map(Source::Peer));
        // Each turn ends a question, or the peer's part in this attempt.
        while !peers.is_empty() {
            let at = self.chance.below(peers.len());
            let (peer, source) = (peers[at], Source::Peer(peers[at]));
            match plan.next(source) {
                Some(chunk) if self.carries(node, peer) => {
                    if !self.touch(peer, &chunk) {
                        plan.without(source, &chunk);
                    } else if self.keep(node, chunk) {
                        plan.arrived(&chunk);
                    }
                }
                Some(_) | None => {
                    plan.lost(source);
                    peers.remove(at);
                }
            }
        }
        let mut nowhere = Vec::new();
        while let Some(chunk) = plan.nowhere() {
            plan.arrived(&chunk);
            nowhere.push(chunk);
        }
        chunks.retain(|chunk| !self.nodes[node].chunks.contains_key(chunk) && !nowhere.contains(chunk));
        (chunks, nowhere)
    }

    /// The host drops the chunks that its replica does not name: old ones, or after a sweep also young ones.
    pub(super) fn collect_garbage(&mut self, node: usize) {
        if !self.nodes[node].up || self.nodes[node].disk == Disk::Stalled {
            return;
        }
        let sweep = self.chance.one_in(2).then(|| self.prepare_sweep(node));
        let (mut census, now) = (Census::new(sweep.flatten()), instant(self.now));
        let (kept, needed) = (self.keep_set(node), self.needed_here(node));
        let host = &mut self.nodes[node];
        if host.replica.is_some() {
            census.count(kept);
            census.count(host.core.arriving().copied());
            if host.applied < self.log.len() {
                census.doubt();
            }
        }
        let case = if census.is_sweep() {
            "a chunk was swept"
        } else {
            "a chunk was collected"
        };
        let (retention, before) = (census.retention(host.transfers.holds.held(now), now), host.chunks.len());
        host.chunks
            .retain(|chunk, used| !retention.drops(chunk, instant(*used)));
        self.counts.note(case, host.chunks.len() < before);
        assert_eq!(self.needed_here(node), needed, "invariant 15: a needed chunk is gone");
        self.check_chunks();
    }

    /// Asks every host for its holds.
    fn prepare_sweep(&mut self, node: usize) -> Option<Sweep> {
        let (now, started) = (instant(self.now), self.nodes[node].incarnation);
        let mut sweep = Sweep::begin(now, (started > 0).then(|| instant(started)))?;
        for other in 0..HOSTS.len() {
            let has_replicas = self.nodes[node].replica.is_some() && self.nodes[other].replica.is_some();
            if !self.nodes[other].up || has_replicas && !self.are_linked(node, other) {
                return None;
            }
            let transfers = &mut self.nodes[other].transfers;
            let held = transfers.holds.held(now);
            if let Some(sweeper) = transfers.peers.get_mut(&node) {
                sweeper.outcomes.expect_sweep(&held, now);
            }
            sweep.spare(held);
        }
        Some(sweep)
    }

    /// Holds chunks of the change at hand, and pushes them to the members that have not acknowledged them.
    fn spread(&mut self, node: usize, chunks: &[BlobId], rank: Rank) {
        let now = instant(self.now);
        self.nodes[node].transfers.holds.begin(chunks, now);
        self.nodes[node].transfers.change.extend(chunks);
        for to in self.peers_of(node) {
            let mut peer = self.nodes[node].transfers.peers.remove(&to).unwrap_or_default();
            for chunk in chunks {
                if self.touch(node, chunk) && peer.outcomes.held(chunk, now).is_none() {
                    let wanted = peer.queue.want(*chunk, MAX_CHUNK, rank, Level::Stored, now);
                    wanted.expect("the queue has room");
                }
            }
            self.push(node, to, &mut peer);
            self.nodes[node].transfers.peers.insert(to, peer);
        }
    }

    /// Talks to a peer until its queue is empty or the connection breaks.
    fn push(&mut self, node: usize, to: usize, peer: &mut Peer) {
        let now = instant(self.now);
        peer.outcomes.note(peer.queue.expire(now), now);
        while let Some(step) = peer.queue.next(Followers::Go) {
            let news = match step {
                _ if !self.carries(node, to) => return peer.queue.lost(),
                Step::Ask { batch, ids } => {
                    let has = |chunk| {
                        if self.touch(to, chunk) {
                            Has::Held(Level::Stored)
                        } else {
                            Has::Nothing
                        }
                    };
                    let answer: Vec<Has> = ids.iter().map(has).collect();
                    peer.queue.known(batch, &answer).expect("the question was asked")
                }
                Step::Put(chunk) if !self.touch(node, &chunk) => {
                    peer.queue.give_up(&chunk);
                    continue;
                }
                Step::Put(_) if self.nodes[to].disk == Disk::Stalled => return peer.queue.lost(),
                Step::Put(chunk) => {
                    let kept = self.keep(to, chunk).then_some(Level::Stored);
                    peer.queue.taken(chunk, kept.ok_or(decisions::Refusal::NoSpace))
                }
                Step::Flush { .. } => unreachable!("no chunk is wanted on the disk"),
            };
            peer.outcomes.note(news, now);
        }
    }

    /// Whether one more question gets its answer.
    fn carries(&mut self, node: usize, peer: usize) -> bool {
        self.are_linked(node, peer) && (self.calm || !self.chance.one_in(3))
    }

    fn peers_of(&self, node: usize) -> Vec<usize> {
        let members = self.nodes[node].membership.members.iter();
        members
            .map(|member| position(&member.host))
            .filter(|host| *host != node)
            .collect()
    }

    /// False when the disk does not take the chunk.
    fn keep(&mut self, node: usize, chunk: BlobId) -> bool {
        if self.nodes[node].disk == Disk::Fine {
            self.nodes[node].chunks.insert(chunk, self.now);
        }
        self.touch(node, &chunk)
    }

    /// Whether the host has the chunk, which counts as used from now on.
    fn touch(&mut self, node: usize, chunk: &BlobId) -> bool {
        let used = self.nodes[node].chunks.get_mut(chunk);
        used.map(|used| *used = self.now).is_some()
    }
}

/// The stores look only at the time between two instants, so the origin changes no schedule.
fn instant(us: u64) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    *ORIGIN + Duration::from_micros(us)
}
