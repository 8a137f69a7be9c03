//! `HistoryTrimmed`: the oldest points without a mark make room. A replica works out which ones by its own bounds, and the command names them.

use std::collections::{BTreeMap, BTreeSet};

use nbos_protocol::{Epoch, Version};
use serde::{Deserialize, Serialize};

use super::{History, Point, Size};
use crate::state::{Applied, KernelState};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryTrimmed {
    /// The executor's epoch. Another replica has none and trims only between cells, because the running cell may be about to mark a point.
    pub epoch: Option<Epoch>,
    /// Older points without a mark go.
    pub keep_from: Version,
}

/// The most that points without a mark may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    pub points: usize,
    pub bytes: Size,
    /// So many of the newest points stay whatever their bytes are.
    pub at_least: usize,
}

impl Room {
    /// Only the bytes in chunks are limited.
    pub(crate) fn for_chunks(chunks: u64) -> Self {
        let inline = u64::MAX;
        Self {
            points: usize::MAX,
            bytes: Size { chunks, inline },
            at_least: 0,
        }
    }
}

impl KernelState {
    pub(in crate::state) fn history_trimmed(&mut self, command: &HistoryTrimmed) -> Applied {
        let may_trim = match command.epoch {
            Some(epoch) => epoch == self.epoch,
            None => self.running.is_none(),
        };
        if !may_trim {
            return Applied::Stale;
        }
        self.manifest.history.trim(command.keep_from);
        Applied::Noted
    }
}

impl History {
    /// The version from which on the points fit the room. None when all do. The work grows with the points that go, not with those that stay.
    pub(crate) fn keep_from(&self, room: Room) -> Option<Version> {
        let marked: BTreeSet<&Version> = self.marks.values().collect();
        let (mut points, mut spare) = (self.points.len() - marked.len(), self.tally.spare);
        let (mut keep_from, mut removed) = (None, BTreeMap::new());
        for (version, point) in self.unmarked() {
            if points <= room.points && (spare.fits(room.bytes) || points <= room.at_least) {
                break;
            }
            for entry in point.old.iter().filter(|it| !self.has_mark_in(it.changed, version)) {
                let freed = self.tally.would_free(&entry.group, &mut removed);
                spare.chunks -= freed.chunks;
                spare.inline -= freed.inline;
            }
            spare.inline -= point.weight();
            points -= 1;
            keep_from = Some(version.next());
        }
        keep_from
    }

    /// The points without a mark, oldest first.
    pub(crate) fn unmarked(&self) -> impl Iterator<Item = (Version, &Point)> {
        self.points()
            .filter(|(version, _)| !self.has_mark_in(*version, *version))
    }

    pub(super) fn trim(&mut self, keep_from: Version) {
        let older = self.points.range(..keep_from).map(|(version, _)| *version);
        let gone: Vec<Version> = older.filter(|it| !self.has_mark_in(*it, *it)).collect();
        for version in gone {
            self.drop_point(version);
        }
    }
}
