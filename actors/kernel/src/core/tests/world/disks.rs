//! The hosts' chunk stores, on disks that may be full or stand still. The real code of `nbos_objects` decides what is pushed, which
//! acknowledgements count, what is fetched where and what is garbage. Files and connections are models.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use nbos_mesh::Incarnation;
use nbos_objects::decisions::{
    self, Age, Dependents, FetchPlan, Followers, Has, Holder, Holds, Level, Outcomes, PushQueue, Rank, Source, Step,
};
use nbos_objects::{BlobId, Census, MAX_CHUNK, SWEEP_GRACE, Sweep};
use nbos_protocol::internal::{CodedError, ErrorCode};
use nbos_protocol::{KernelId, Member, Version};

use super::hosts::What;
use super::{Bug, HOSTS, World, position};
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
    /// The start of the process that has all this.
    incarnation: u64,
    holds: Holds,
    dependents: Dependents,
    /// The chunks of the settled change, each of which has a hold while the log may still take it.
    settled: Option<(Arrival, Vec<BlobId>)>,
    /// When the replica had last applied the whole log.
    caught_up_at: u64,
    /// The chunks that settlements have counted as being here, since the replica started.
    acknowledged: BTreeSet<BlobId>,
    /// The chunks of the change at hand, each of which has a hold.
    change: Vec<BlobId>,
    peers: BTreeMap<usize, Peer>,
}

#[derive(Default)]
struct Peer {
    queue: PushQueue,
    outcomes: Outcomes,
}

impl Transfers {
    /// A new replica finds the store of its host as it was, unless the node has started again.
    pub(super) fn carried_over(mut self, incarnation: u64, kernel: KernelId, now: u64) -> Self {
        if self.incarnation != incarnation {
            return Self {
                incarnation,
                dependents: Dependents::new(Some(instant(now))),
                ..Self::default()
            };
        }
        self.acknowledged.clear();
        let settled = self.settled.take().map(|(_, chunks)| chunks);
        for chunks in settled.into_iter().chain([std::mem::take(&mut self.change)]) {
            self.holds.end(Holder::Session(kernel), &chunks, instant(now));
        }
        self
    }
}

pub(super) fn no_room() -> CodedError {
    ErrorCode::ChunkDiskFull.error("full")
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
            for host in self.peers_of(node).into_iter().chain([node]) {
                let peer = self.nodes[node].transfers.peers.get(&host);
                let counts = |chunk: &&BlobId| peer.is_none_or(|peer| peer.outcomes.held(chunk, now).is_some());
                let counted: Vec<BlobId> = chunks.iter().filter(counts).copied().collect();
                self.nodes[host].transfers.acknowledged.extend(counted);
            }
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
        transfers.holds.end(
            Holder::Session(self.control.kernel),
            &std::mem::take(&mut transfers.change),
            now,
        );
        if is_settled {
            transfers
                .holds
                .begin(Holder::Session(self.control.kernel), &chunks, now);
            if let Some((_, before)) = transfers.settled.replace((change, chunks)) {
                transfers.holds.end(Holder::Session(self.control.kernel), &before, now);
            }
        }
        self.step(node, Event::Stored { change, result });
    }

    /// Comes after each step of a core.
    pub(super) fn note_state(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let (state, transfers) = (host.core.state(), &mut host.transfers);
        if host.applied == self.log.len() {
            transfers.caught_up_at = self.now;
        }
        if let Some((_, chunks)) = transfers.settled.take_if(|(change, _)| !host.core.is_pending(*change)) {
            let (kernel, kept) = (self.control.kernel, state.manifest().blobs());
            transfers.holds.end(Holder::Session(kernel), &chunks, instant(self.now));
            if chunks.iter().all(|chunk| kept.contains(chunk)) {
                transfers.holds.logged(kernel, state.version(), &chunks);
            }
        }
    }

    /// A node that starts again does not know when its chunks came or were used.
    pub(super) fn find_chunks(&mut self, node: usize) {
        let (arrived, touched) = (instant(self.now), instant(self.now));
        let ages = self.nodes[node].chunks.values_mut();
        ages.for_each(|age| *age = Age { arrived, touched });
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
        let sweep = (!self.chance.one_in(4)).then(|| self.prepare_sweep(node));
        let (mut census, now) = (Census::new(sweep), instant(self.now));
        let (kept, needed) = (self.keep_set(node), self.needed_here(node));
        let host = &mut self.nodes[node];
        if host.replica.is_some() {
            let version = match self.bug {
                Some(Bug::SweepsAhead) => Version(u64::MAX),
                _ => host.core.state().version(),
            };
            census.count_session(self.control.kernel, version, kept);
            census.count(host.core.arriving().copied());
            // For a short time a replica may not know that the log has more.
            if host.applied < self.log.len() && instant(host.transfers.caught_up_at) + SWEEP_GRACE / 2 < now {
                census.doubt();
            }
        }
        let case = if census.is_sweep() {
            "a chunk was swept"
        } else {
            "a chunk was collected"
        };
        let (held, before) = (host.transfers.holds.held(now), host.chunks.len());
        let retention = census.retention(held, &host.transfers.dependents, now);
        let session = self.oracle.session.manifest().blobs();
        let relied_on = |chunk: &BlobId| {
            host.replica.is_some() && session.contains(chunk) && host.transfers.acknowledged.contains(chunk)
        };
        host.chunks.retain(|chunk, age| {
            let drops = retention.drops(chunk, *age);
            assert!(
                !(drops && relied_on(chunk)),
                "a copy that a commit has counted was dropped: {chunk}"
            );
            !drops
        });
        host.transfers
            .acknowledged
            .retain(|chunk| host.chunks.contains_key(chunk));
        self.counts.note(case, host.chunks.len() < before);
        assert_eq!(self.needed_here(node), needed, "invariant 15: a needed chunk is gone");
        self.check_chunks();
    }

    /// Asks every host for its holds.
    fn prepare_sweep(&mut self, node: usize) -> Sweep {
        let now = instant(self.now);
        let mut sweep = Sweep::begin(now, self.nodes[node].transfers.holds.held(now));
        for other in (0..HOSTS.len()).filter(|other| *other != node) {
            let has_replicas = self.nodes[node].replica.is_some() && self.nodes[other].replica.is_some();
            if !self.nodes[other].up || has_replicas && !self.are_linked(node, other) {
                continue;
            }
            let transfers = &mut self.nodes[other].transfers;
            let mut held = transfers.holds.held(now);
            if let Some(sweeper) = transfers.peers.get_mut(&node) {
                sweeper.outcomes.expect_sweep(&held.firm);
                held.firm.extend(sweeper.queue.chunks());
            }
            sweep.spare(self.process_of(other), held);
        }
        sweep
    }

    fn process_of(&self, node: usize) -> nbos_mesh::Peer {
        nbos_mesh::Peer {
            node: HOSTS[node].into(),
            incarnation: Incarnation(self.nodes[node].incarnation),
        }
    }

    /// Holds chunks of the change at hand, and pushes them to the members that have not acknowledged them.
    fn spread(&mut self, node: usize, chunks: &[BlobId], rank: Rank) {
        let now = instant(self.now);
        self.nodes[node]
            .transfers
            .holds
            .begin(Holder::Session(self.control.kernel), chunks, now);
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
            let pusher = self.process_of(node);
            self.nodes[to].transfers.dependents.note(&pusher, now);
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
            let (arrived, touched) = (instant(self.now), instant(self.now));
            self.nodes[node].chunks.entry(chunk).or_insert(Age { arrived, touched });
        }
        self.touch(node, &chunk)
    }

    /// Whether the host has the chunk, which counts as used from now on.
    fn touch(&mut self, node: usize, chunk: &BlobId) -> bool {
        let used = self.nodes[node].chunks.get_mut(chunk);
        used.map(|age| age.touched = instant(self.now)).is_some()
    }
}

/// The stores look only at the time between two instants, so the origin changes no schedule.
fn instant(us: u64) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    *ORIGIN + Duration::from_micros(us)
}
