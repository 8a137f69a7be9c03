//! Protects the pages of buffers, and says which fingerprints still hold.
//!
//! A protected page has not changed since it was protected. So every step that may add protection first outdates all chunks with that page,
//! and the shim hashes a chunk only afterwards.

use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

use super::files::Files;
use super::linux::{self, Linux};
use super::mappings::Mapping;
use super::records::Records;
use super::sys::{self, Advice};
use super::{CHUNK, PAGE, PageSet, Print, Span, common, joined};

/// A buffer that so many runs of code in a row have rewritten has no protection during the next, because each page would cost a fault.
const HOT_AFTER: u32 = 2;
/// Finding out that a mapping is shared can take longer than hashing its buffer, so the answer is kept for so many runs of code.
const REFUSED_FOR: u64 = 8;

pub(crate) struct Tracker {
    linux: Linux,
    records: Records,
    files: Files,
    /// The pages of objects that nothing has protected anew since [`Self::watch`].
    watched: PageSet,
    page: usize,
    looks: u64,
    runs: u64,
    searched: Option<Instant>,
    /// The buffer of the last look, if all its pages were protected then.
    open: Option<Span>,
    /// The buffers that the last runs have rewritten, by start and end.
    rewrites: BTreeMap<(usize, usize), Rewrites>,
}

/// Whether a look may protect pages, for which it has to ask CUDA.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cuda {
    Answers,
    Suspended,
}

#[derive(Default)]
struct Rewrites {
    /// Since the last run of code began.
    bytes: usize,
    runs: u32,
}

impl Tracker {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self {
            linux: Linux::open()?,
            records: Records::default(),
            files: Files::default(),
            watched: PageSet::default(),
            page: sys::page_size(),
            looks: 0,
            runs: 0,
            searched: None,
            open: None,
            rewrites: BTreeMap::new(),
        })
    }

    /// Fills in the fingerprints that still hold, and returns the number of this look. After an error the pages cannot tell.
    pub(super) fn look(&mut self, content: &[u8], prints: &mut [Print], cuda: Cuda) -> io::Result<u64> {
        let buffer = content.as_ptr().addr()..content.as_ptr().addr() + content.len();
        (self.looks, self.open) = (self.looks + 1, None);
        if content.len() < 2 * self.page {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let record = self.records.of(&buffer, self.page);
        record.seen = self.looks;
        let written = record.compare(&self.linux.scan(&record.pages, linux::PROTECTED)?);
        if !written.is_empty() {
            if cuda == Cuda::Suspended {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            self.register(&buffer, &written)?;
            self.protect(&buffer, &written)?;
        }
        if self.files.overlap(&buffer) {
            self.files.check(&buffer, |span| self.records.outdate(span, &buffer))?;
            self.check_copies(&buffer)?;
        }
        let record = self.records.of(&buffer, self.page);
        for (number, (bytes, out)) in content.chunks(CHUNK).zip(prints).enumerate() {
            let chunk = &record.chunks[number];
            if chunk.is_current && chunk.edges == record.edges(number, bytes) {
                *out = chunk.print.unwrap_or_default();
            }
        }
        self.open = Some(buffer);
        Ok(self.looks)
    }

    /// Keeps the fingerprint of a chunk. `content` is what was hashed, which is a copy where threads may write.
    pub(super) fn note(&mut self, look: u64, number: usize, content: &[u8], print: Print) {
        // A later look may have protected a page that was written after the hash.
        let Some(buffer) = self
            .open
            .as_ref()
            .filter(|it| look == self.looks && number < it.len().div_ceil(CHUNK))
        else {
            return;
        };
        let record = self.records.of(buffer, self.page);
        let edges = record.edges(number, content);
        let chunk = &mut record.chunks[number];
        if chunk.is_mostly_written && chunk.print.is_some_and(|before| before != print) {
            self.rewrites.entry((buffer.start, buffer.end)).or_default().bytes += content.len();
        }
        (chunk.print, chunk.edges, chunk.is_current) = (Some(print), edges, true);
    }

    /// The notebook's code begins or goes on.
    pub(super) fn code_runs(&mut self) {
        self.runs += 1;
        self.searched = None;
        self.rewrites
            .retain(|(start, end), rewrites| rewrites.bytes > (end - start) / 2);
        for (&(start, end), rewrites) in &mut self.rewrites {
            *rewrites = Rewrites {
                bytes: 0,
                runs: rewrites.runs.saturating_add(1),
            };
            if rewrites.runs >= HOT_AFTER {
                // This fails if the buffer has been freed.
                let _ = self.linux.release(&self.records.of(&(start..end), self.page).pages);
            }
        }
    }

    /// The watched pages that were not written.
    pub(crate) fn unwritten(&mut self) -> &PageSet {
        let mut protected = PageSet::default();
        for extent in self.watched.extents() {
            let found = self.linux.scan(&extent, linux::PROTECTED).unwrap_or_default();
            found.iter().for_each(|span| protected.add(span));
        }
        self.watched.retain(&protected);
        &self.watched
    }

    /// Watches these pages of objects from now on, and no others.
    pub(crate) fn watch(&mut self, mut pages: PageSet) {
        if self.page != PAGE {
            return;
        }
        self.open = None;
        for span in pages.without(self.unwritten()) {
            self.records.outdate(&span, &span);
            let protected = self.linux.protect(&span).or_else(|_| {
                self.register_mappings(&span, &span, Mapping::is_own)?;
                self.linux.protect(&span)
            });
            if protected.is_err() {
                pages.remove(&span);
            }
        }
        self.watched = pages;
    }

    /// A written page that is discarded gets the content of its file again, and keeps its protection.
    fn check_copies(&mut self, buffer: &Span) -> io::Result<()> {
        let record = self.records.of(buffer, self.page);
        if record.copied.is_empty() && record.chunks.iter().all(|it| it.is_current) {
            return Ok(());
        }
        let now = self.linux.scan(&record.pages, linux::COPIED)?;
        for old in std::mem::replace(&mut record.copied, now.clone()) {
            if now
                .get(now.partition_point(|it| it.end < old.end))
                .is_none_or(|it| it.start > old.start)
            {
                self.records.outdate(&old, buffer);
            }
        }
        Ok(())
    }

    /// Some versions of Linux leave the marks of protection on pages that have moved, and these count again from now on.
    fn register_mappings(&mut self, span: &Span, kept: &Span, suits: fn(&Mapping) -> bool) -> io::Result<()> {
        let (whole, mappings) = self.linux.register(span, suits, |whole| {
            self.records.outdate(whole, kept);
            self.watched.remove(whole);
        })?;
        self.files.replace(&whole, mappings);
        Ok(())
    }

    fn register(&mut self, buffer: &Span, written: &[Span]) -> io::Result<()> {
        for span in written {
            for new in self.linux.scan(span, linux::UNREGISTERED)? {
                if self.runs < self.records.of(buffer, self.page).refused_until {
                    return Err(io::ErrorKind::Unsupported.into());
                }
                let registered = self.register_mappings(&new, buffer, Mapping::shows_writes);
                let record = self.records.of(buffer, self.page);
                record.had_huge_pages = false;
                registered.inspect_err(|_| record.refused_until = self.runs + REFUSED_FOR)?;
            }
        }
        Ok(())
    }

    fn protect(&mut self, buffer: &Span, written: &[Span]) -> io::Result<()> {
        self.keep_huge_pages(buffer, written)?;
        let mut protected = written.iter().try_for_each(|span| {
            self.records.outdate(span, buffer);
            self.watched.remove(span);
            self.linux.protect(span)
        });
        if linux::may_be_pinned(written, &mut self.searched) {
            protected = Err(io::ErrorKind::ResourceBusy.into());
        }
        if protected.is_err() {
            written.iter().for_each(|span| drop(self.linux.release(span)));
        }
        protected
    }

    /// A write to a protected huge page splits it, which would slow the notebook's code down for good.
    fn keep_huge_pages(&mut self, buffer: &Span, written: &[Span]) -> io::Result<()> {
        let record = self.records.of(buffer, self.page);
        if record.had_huge_pages {
            let rewritten = (0..record.chunks.len()).filter(|number| record.chunks[*number].is_mostly_written);
            for span in joined(rewritten.map(|number| common(&record.span_of(number), &record.pages))) {
                sys::advise(&(span.start.next_multiple_of(self.page)..span.end), Advice::Collapse);
            }
        }
        for span in written.iter().filter(|span| span.len() >= CHUNK) {
            // The hash would read untouched memory in small pages once it is protected.
            for absent in self.linux.scan(span, linux::ABSENT)? {
                sys::advise(&absent, Advice::PopulateRead);
            }
            record.had_huge_pages = record.had_huge_pages || !self.linux.scan(span, linux::HUGE)?.is_empty();
        }
        Ok(())
    }
}
