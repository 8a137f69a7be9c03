//! The bytes of the session and of its history, counted as entries come and go. A chunk counts once, however many entries have it.

use std::collections::{BTreeMap, BTreeSet};

use nbos_objects::{BlobId, CHUNK_BYTES};
use nbos_protocol::Version;
use nbos_python::Group;
use serde::{Deserialize, Serialize};

use super::{Entry, History, Lifetime};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Size {
    /// Bytes in distinct chunks.
    pub chunks: u64,
    /// Bytes in a snapshot.
    pub inline: u64,
}

/// No snapshot has it: it follows from the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Tally {
    uses: BTreeMap<BlobId, Uses>,
    /// The bytes of all chunks.
    pub(in crate::state) kept: u64,
    pub(super) live: Size,
    /// The bytes that only points without a mark need.
    pub(super) spare: Size,
    /// The inline bytes of the states that have a mark.
    pub(super) marked_inline: u64,
    pub(in crate::state) released: Released,
}

/// The bytes of all chunks that have left since the snapshot was read. Two states are equal whatever it is.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(in crate::state) struct Released(pub(in crate::state) u64);

impl PartialEq for Released {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Uses {
    size: u64,
    live: u32,
    old: u32,
    is_marked: bool,
}

impl Size {
    pub(crate) fn fits(self, room: Self) -> bool {
        self.chunks <= room.chunks && self.inline <= room.inline
    }

    /// The least size that both fit.
    pub(crate) fn widened(self, other: Self) -> Self {
        Self {
            chunks: self.chunks.max(other.chunks),
            inline: self.inline.max(other.inline),
        }
    }
}

impl Uses {
    fn is_spare(&self) -> bool {
        self.live == 0 && !self.is_marked
    }

    /// Its part of the bytes that are kept, live and spare.
    fn shares(&self) -> [u64; 3] {
        let is_kept = self.live + self.old > 0;
        [is_kept, self.live > 0, is_kept && self.is_spare()].map(|counts| u64::from(counts) * self.size)
    }
}

impl Tally {
    pub(in crate::state) fn add_live(&mut self, group: &Group) {
        self.live.inline += weight(group);
        self.change(group, |uses| uses.live += 1);
    }

    pub(in crate::state) fn remove_live(&mut self, group: &Group) {
        self.live.inline -= weight(group);
        self.change(group, |uses| uses.live -= 1);
    }

    pub(super) fn add_old(&mut self, group: &Group, is_marked: bool) {
        self.spare.inline += if is_marked { 0 } else { weight(group) };
        self.change(group, |uses| uses.old += 1);
    }

    /// No mark has the group.
    pub(super) fn remove_old(&mut self, group: &Group) {
        self.spare.inline -= weight(group);
        self.change(group, |uses| uses.old -= 1);
    }

    /// The bytes that removing an old group would free. `removed` counts the uses by the groups that would go before it.
    pub(super) fn would_free(&self, group: &Group, removed: &mut BTreeMap<BlobId, u32>) -> Size {
        let freed = |id: &BlobId| {
            let uses = self.uses.get(id).filter(|uses| uses.is_spare())?;
            let removed = removed.entry(*id).or_default();
            *removed += 1;
            (*removed == uses.old).then_some(uses.size)
        };
        Size {
            chunks: group.chunks().filter_map(freed).sum(),
            inline: weight(group),
        }
    }

    pub(in crate::state) fn has(&self, chunk: &BlobId) -> bool {
        self.uses.contains_key(chunk)
    }

    pub(in crate::state) fn is_live(&self, chunk: &BlobId) -> bool {
        self.uses.get(chunk).is_some_and(|uses| uses.live > 0)
    }

    pub(in crate::state) fn chunks(&self) -> BTreeSet<BlobId> {
        self.uses.keys().copied().collect()
    }

    /// The chunks of the states that have a mark, with their sizes.
    pub(in crate::state) fn marked_chunks(&self) -> impl Iterator<Item = (&BlobId, u64)> {
        let marked = self.uses.iter().filter(|(_, uses)| uses.is_marked);
        marked.map(|(id, uses)| (id, uses.size))
    }

    fn change(&mut self, group: &Group, change: impl Fn(&mut Uses)) {
        for buffer in &group.buffers {
            for (id, index) in buffer.chunks.iter().zip(0_u64..) {
                let uses = self.uses.entry(*id).or_insert_with(|| Uses {
                    size: buffer.size.saturating_sub(index * CHUNK_BYTES).min(CHUNK_BYTES),
                    ..Uses::default()
                });
                let before = uses.shares();
                change(uses);
                let after = uses.shares();
                if uses.live + uses.old == 0 {
                    self.released.0 += uses.size;
                    self.uses.remove(id);
                }
                let sums = [&mut self.kept, &mut self.live.chunks, &mut self.spare.chunks];
                for (sum, (before, after)) in sums.into_iter().zip(before.into_iter().zip(after)) {
                    *sum = *sum + after - before;
                }
            }
        }
    }
}

impl History {
    pub(crate) fn live(&self) -> Size {
        self.tally.live
    }

    /// The bytes that only points without a mark need.
    pub(crate) fn spare(&self) -> Size {
        self.tally.spare
    }

    pub(crate) fn marked_inline(&self) -> u64 {
        self.tally.marked_inline
    }

    /// Counts everything anew: after a snapshot was read, and when marks have changed.
    pub(in crate::state) fn recount(&mut self, groups: &BTreeMap<String, Entry>) {
        let mut tally = Tally::default();
        let mut marked = Vec::new();
        for (key, entry) in groups {
            tally.add_live(&entry.group);
            if Lifetime::of(key) == Lifetime::Version && self.has_mark_in(entry.changed, Version(u64::MAX)) {
                marked.push(&entry.group);
            }
        }
        for (version, point) in &self.points {
            tally.spare.inline += point.weight();
            for entry in &point.old {
                let is_marked = self.has_mark_in(entry.changed, *version);
                tally.add_old(&entry.group, is_marked);
                marked.extend(is_marked.then_some(&entry.group));
            }
        }
        for entry in self.eras.values().flat_map(|era| &era.entries) {
            tally.add_old(&entry.group, false);
        }
        for group in marked {
            tally.marked_inline += weight(group);
            tally.change(group, |uses| uses.is_marked = true);
        }
        tally.released = self.tally.released;
        self.tally = tally;
    }
}

/// The bytes of a group in a command or a snapshot.
pub(super) fn weight(group: &Group) -> u64 {
    let names: usize = group.names.iter().map(String::len).sum();
    (group.key.len() + names + group.inline.len() + group.chunks().count() * size_of::<BlobId>()) as u64
}
