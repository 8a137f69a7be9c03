//! The fingerprints of buffers, by address. Nothing here calls Linux.

use std::collections::BTreeMap;

use super::{CHUNK, Print, Span, common};
use crate::objects::sign;

/// Records outlive their buffers. At this number of records, about 50 MB, the half that was not seen for longest goes.
const MOST: usize = 1 << 18;

#[derive(Default)]
pub(super) struct Records(BTreeMap<Key, Record>);

/// The logarithm of a buffer's length, its start and its end. The first bounds the search for the buffers that overlap a span.
type Key = (u32, usize, usize);

pub(super) struct Record {
    pub(super) buffer: Span,
    /// The pages that lie wholly in the buffer. The bytes before and after them are its *edges*, whose pages other objects write to.
    pub(super) pages: Span,
    pub(super) chunks: Vec<Chunk>,
    /// The number of the last look.
    pub(super) seen: u64,
    /// Linux has refused to register the buffer, and is not asked again before this run of code.
    pub(super) refused_until: u64,
    pub(super) had_huge_pages: bool,
    /// In the mapping of a file: the pages that the process has written.
    pub(super) copied: Vec<Span>,
}

#[derive(Clone, Default)]
pub(super) struct Chunk {
    pub(super) print: Option<Print>,
    /// No page was protected anew since `print` was taken. So it holds if the pages are protected and the edges are the same.
    pub(super) is_current: bool,
    pub(super) edges: u64,
    /// The last look found most of the pages without protection.
    pub(super) is_mostly_written: bool,
}

impl Records {
    pub(super) fn of(&mut self, buffer: &Span, page: usize) -> &mut Record {
        if self.0.len() >= MOST {
            let mut seen: Vec<u64> = self.0.values().map(|record| record.seen).collect();
            let median = *seen.select_nth_unstable(MOST / 2).1;
            self.0.retain(|_, record| record.seen > median);
        }
        self.0
            .entry((buffer.len().ilog2(), buffer.start, buffer.end))
            .or_insert_with(|| Record {
                buffer: buffer.clone(),
                pages: buffer.start.next_multiple_of(page)..buffer.end / page * page,
                chunks: vec![Chunk::default(); buffer.len().div_ceil(CHUNK)],
                seen: 0,
                refused_until: 0,
                had_huge_pages: false,
                copied: Vec::new(),
            })
    }

    /// Outdates every chunk with one of these pages. Records other than that of `kept` go when they know nothing any more.
    pub(super) fn outdate(&mut self, pages: &Span, kept: &Span) {
        let mut useless = Vec::new();
        let class = |entry: Option<(&Key, &Record)>| entry.map_or(0, |(key, _)| key.0);
        for class in class(self.0.first_key_value())..=class(self.0.last_key_value()) {
            let earliest = pages.start.saturating_sub(2 << class);
            for (key, record) in self.0.range_mut((class, earliest, 0)..(class, pages.end, 0)) {
                let numbers = record.numbers(pages);
                record.chunks[numbers.clone()]
                    .iter_mut()
                    .for_each(|chunk| chunk.is_current = false);
                if !numbers.is_empty() && record.buffer != *kept && !record.chunks.iter().any(|chunk| chunk.is_current)
                {
                    useless.push(*key);
                }
            }
        }
        for key in useless {
            self.0.remove(&key);
        }
    }
}

impl Record {
    /// The numbers of the chunks that have some of these pages.
    pub(super) fn numbers(&self, pages: &Span) -> Span {
        match common(pages, &self.pages) {
            shared if shared.is_empty() => 0..0,
            shared => (shared.start - self.buffer.start) / CHUNK..(shared.end - self.buffer.start).div_ceil(CHUNK),
        }
    }

    pub(super) fn span_of(&self, number: usize) -> Span {
        let start = self.buffer.start + number * CHUNK;
        start..self.buffer.end.min(start + CHUNK)
    }

    /// A hash of the edges in the content of a chunk.
    pub(super) fn edges(&self, number: usize, content: &[u8]) -> u64 {
        let offset = |address: usize| address.saturating_sub(self.span_of(number).start).min(content.len());
        sign(&content[..offset(self.pages.start)]) ^ sign(&content[offset(self.pages.end)..]).rotate_left(1)
    }

    /// Takes in which pages are still protected, and returns the spans to protect again: at most one begins in each chunk.
    pub(super) fn compare(&mut self, protected: &[Span]) -> Vec<Span> {
        let starts = [self.pages.start]
            .into_iter()
            .chain(protected.iter().map(|span| span.end));
        let ends = protected.iter().map(|span| span.start).chain([self.pages.end]);
        let (mut spans, mut written) = (Vec::<Span>::new(), vec![0; self.chunks.len()]);
        for gap in starts
            .zip(ends)
            .map(|(start, end)| start..end)
            .filter(|gap| !gap.is_empty())
        {
            let numbers = self.numbers(&gap);
            match spans.last_mut() {
                Some(last) if written[numbers.start] > 0 => last.end = gap.end,
                _ => spans.push(gap.clone()),
            }
            for number in numbers {
                written[number] += common(&gap, &self.span_of(number)).len();
            }
        }
        for (number, bytes) in written.into_iter().enumerate() {
            self.chunks[number].is_mostly_written = bytes > self.span_of(number).len() / 2;
        }
        spans
    }
}
