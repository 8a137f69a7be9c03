//! Sets of scattered pages, as those of Python's objects are.

use std::collections::BTreeMap;

use super::{Span, joined};

/// Objects are watched only where pages have this size.
pub(crate) const PAGE: usize = 4096;

/// The bytes of the pages of one mask.
const ROW: usize = 64 * PAGE;

/// One bit for each page, by the number of its row.
#[derive(Default)]
pub(crate) struct PageSet(BTreeMap<usize, u64>);

impl PageSet {
    /// Adds every page that has a byte of the span.
    pub(super) fn add(&mut self, span: &Span) {
        (span.start / ROW..span.end.div_ceil(ROW)).for_each(|row| self.add_row(row, mask_of(span, row)));
    }

    pub(crate) fn add_row(&mut self, row: usize, mask: u64) {
        *self.0.entry(row).or_default() |= mask;
    }

    pub(super) fn remove(&mut self, span: &Span) {
        for (row, own) in self.0.range_mut(span.start / ROW..span.end.div_ceil(ROW)) {
            *own &= !mask_of(span, *row);
        }
    }

    pub(super) fn retain(&mut self, other: &Self) {
        self.0.iter_mut().for_each(|(row, mask)| *mask &= other.mask(*row));
    }

    /// The pages that the other set lacks, in order.
    pub(super) fn without(&self, other: &Self) -> Vec<Span> {
        let rows = self.0.iter().map(|(row, mask)| (row * ROW, mask & !other.mask(*row)));
        let pages = rows.filter(|(_, mask)| *mask != 0).flat_map(|(start, mask)| {
            let bits = (0..64).filter(move |bit| mask >> bit & 1 != 0);
            bits.map(move |bit| start + bit * PAGE)
        });
        joined(pages.map(|start| start..start + PAGE))
    }

    /// A few spans that have all the pages, and others too.
    pub(super) fn extents(&self) -> Vec<Span> {
        joined(self.0.keys().map(|row| row * ROW..(row + 1) * ROW))
    }

    pub(crate) fn mask(&self, row: usize) -> u64 {
        self.0.get(&row).map_or(0, |it| *it)
    }
}

fn mask_of(span: &Span, row: usize) -> u64 {
    let below = |page: usize| ((1_u128 << page.saturating_sub(64 * row).min(64)) - 1) as u64;
    below(span.end.div_ceil(PAGE)) & !below(span.start / PAGE)
}
