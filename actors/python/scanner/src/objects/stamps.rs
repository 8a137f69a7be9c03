//! For each page of nodes, the scan since which nothing has written to it.

use super::memory::Push;
use super::{Result, Stop};
use crate::pages::{PageSet, with_tracker};

/// A process has its objects in few regions of so many pages.
const REGION: usize = 1 << 14;

const WRITTEN: u32 = u32::MAX;

/// The page is protected when the walk is over.
const WANTED: u32 = WRITTEN - 1;

#[derive(Default)]
pub(super) struct Stamps {
    /// The number of the scan at hand.
    pub now: u32,
    regions: Vec<usize>,
    /// The place in `regions` that was found last.
    recent: usize,
    since: Vec<u32>,
}

impl Stamps {
    /// Asks for the protection of a page. Gives its short name.
    #[inline(always)]
    pub(super) fn want(&mut self, page: usize) -> Result<u32> {
        if self.regions.get(self.recent) != Some(&(page / REGION)) {
            self.find(page / REGION)?;
        }
        let name = self.recent * REGION + page % REGION;
        self.since[name] = self.since[name].min(WANTED);
        name.try_into().map_err(|_| Stop::Refused)
    }

    #[inline(always)]
    pub(super) fn are_unwritten(&self, names: &[u32], since: u32) -> bool {
        names.iter().all(|name| self.since[*name as usize] <= since)
    }

    /// Asks Linux for the pages that were written.
    pub(super) fn check(&mut self) {
        let checked = with_tracker(|tracker| {
            let unwritten = tracker.unwritten();
            for (row, stamps) in self.rows() {
                let mask = unwritten.mask(row);
                for (bit, stamp) in stamps.iter_mut().enumerate() {
                    *stamp = if mask >> bit & 1 == 0 { WRITTEN } else { *stamp };
                }
            }
        });
        if checked.is_err() {
            self.since.fill(WRITTEN);
        }
    }

    /// Writes since the last check do not count. A page that cannot be protected counts as written at the next one.
    pub(super) fn protect(&mut self) {
        let (mut pages, now) = (PageSet::default(), self.now);
        for (row, stamps) in self.rows() {
            let mut mask = 0;
            for (bit, stamp) in stamps.iter_mut().enumerate().filter(|(_, it)| **it != WRITTEN) {
                (*stamp, mask) = (now.min(*stamp), mask | 1 << bit);
            }
            pages.add_row(row, mask);
        }
        let _ = with_tracker(|tracker| tracker.watch(pages));
    }

    /// The rows of a [`PageSet`] that have a watched page.
    fn rows(&mut self) -> impl Iterator<Item = (usize, &mut [u32; 64])> {
        let numbers = self
            .regions
            .iter()
            .flat_map(|it| it * REGION / 64..(it + 1) * REGION / 64);
        numbers
            .zip(self.since.as_chunks_mut().0)
            .filter(|(_, stamps)| **stamps != [WRITTEN; 64])
    }

    fn find(&mut self, region: usize) -> Result {
        self.recent = self.regions.iter().take_while(|it| **it != region).count();
        if self.recent == self.regions.len() {
            self.since.try_reserve(REGION)?;
            self.regions.try_push(region)?;
            self.since.resize(self.regions.len() * REGION, WRITTEN);
        }
        Ok(())
    }
}
