//! The hosts' chunk stores: disks that are full or stand still, copies between them, and the collection of garbage.

use nbos_objects::BlobId;
use nbos_protocol::{Code, Member, Refusal};

use super::hosts::What;
use super::{World, position};
use crate::core::{Arrival, Event};

/// A store keeps a chunk that no session refers to for so long.
const GRACE_US: u64 = 600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Fine,
    /// It takes no chunk, and says so.
    Full,
    /// It takes none, and its garbage stays too.
    Stalled,
}

pub(super) fn no_room() -> Refusal {
    Refusal::new(Code::ChunkDiskFull, "full")
}

impl World {
    /// One attempt to bring a change's chunks to a majority of each set of members that the executor knows.
    pub(super) fn store(&mut self, node: usize, change: Arrival, chunks: Vec<BlobId>) {
        let membership = self.nodes[node].membership.clone();
        for member in &membership.members {
            let peer = position(&member.host);
            if self.are_linked(node, peer) && (self.calm || !self.chance.one_in(3)) {
                chunks.iter().for_each(|chunk| self.keep(peer, *chunk));
            }
        }
        let has_all = |member: &&&Member| {
            chunks
                .iter()
                .all(|chunk| self.nodes[position(&member.host)].chunks.contains_key(chunk))
        };
        let quorums = membership.quorums();
        let event = if quorums
            .iter()
            .all(|members| members.iter().filter(has_all).count() * 2 > members.len())
        {
            Event::Stored { change, result: Ok(()) }
        } else if !self.calm && self.chance.one_in(3) {
            self.counts.note("a change was not stored", true);
            Event::Stored {
                change,
                result: Err(no_room()),
            }
        } else {
            self.begin(node, What::Store { change, chunks });
            Event::StoreWaits {
                change,
                failure: no_room(),
            }
        };
        self.step(node, event);
    }

    pub(super) fn keep(&mut self, node: usize, chunk: BlobId) {
        let node = &mut self.nodes[node];
        if node.disk == Disk::Fine || node.chunks.contains_key(&chunk) {
            node.chunks.insert(chunk, self.now);
        }
    }

    /// Copies chunks from the members' hosts. Returns those that may come later, and those of which every member says that it lacks them.
    pub(super) fn bring(&mut self, node: usize, mut chunks: Vec<BlobId>) -> (Vec<BlobId>, Vec<BlobId>) {
        let peers: Vec<usize> = self.nodes[node]
            .membership
            .members
            .iter()
            .map(|member| position(&member.host))
            .collect();
        for chunk in &chunks {
            if peers
                .iter()
                .any(|peer| self.are_linked(node, *peer) && self.nodes[*peer].chunks.contains_key(chunk))
            {
                self.keep(node, *chunk);
            }
        }
        chunks.retain(|chunk| !self.nodes[node].chunks.contains_key(chunk));
        let may_have =
            |peer: usize, chunk: &BlobId| !self.are_linked(node, peer) || self.nodes[peer].chunks.contains_key(chunk);
        chunks
            .into_iter()
            .partition(|chunk| peers.iter().any(|peer| may_have(*peer, chunk)))
    }

    /// The host drops old chunks that its replica does not name.
    pub(super) fn collect_garbage(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        if !node.up || node.disk == Disk::Stalled {
            return;
        }
        let mut live = node.core.state().manifest().blobs();
        live.extend(node.core.arriving());
        let before = node.chunks.len();
        node.chunks
            .retain(|chunk, used| node.replica.is_some() && live.contains(chunk) || self.now < *used + GRACE_US);
        self.counts.note("a chunk was collected", node.chunks.len() < before);
        self.check_chunks();
    }
}
