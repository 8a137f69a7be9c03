//! The items of a long container lie in *pieces*, whose borders follow the content: an insertion changes one piece.

use std::ops::Range;

use super::atoms::LONG_TEXT;
use super::memory::{Push, mix};
use super::numbers::split;
use super::reader::Sort;
use super::scan::{BATCH, Form, Scan, is_key};
use super::sys::{Object, Owned, prefetch};
use super::{Result, Stop};

/// A piece has between a half and four times these bytes, or a multiple in a very long container.
const PIECE: usize = 64 << 10;

pub(super) struct Piece {
    /// The container, or a list of the items of a set that was read.
    pub source: Owned,
    pub sort: Sort,
    pub start: isize,
    pub length: usize,
    pub signature: u64,
}

impl Scan {
    /// The piece is about to be encoded. If it belongs to a recalled set, all pieces of that set get their list now.
    pub(super) fn list_source(&mut self, index: usize) -> Result {
        let piece = self.pieces.get(index).ok_or(Stop::Refused)?;
        let source = piece.source.get().hold();
        if piece.sort == Sort::Set && source.get().class() != Owned::list([])?.get().class() {
            let list = listed(source.get(), Sort::Set)?;
            let own = self.pieces.iter_mut().filter(|it| it.source.get() == source.get());
            own.for_each(|it| it.source = list.get().hold());
        }
        Ok(())
    }

    #[inline(never)]
    pub(super) fn cut(&mut self, source: Owned, sort: Sort, is_noted: bool) -> Result<Range<usize>> {
        let (it, width) = (source.get(), if sort == Sort::Dict { 2 } else { 1 });
        let count = || {
            if sort == Sort::Dict {
                it.dict_len()
            } else {
                it.list_len()
            }
        };
        let total = count();
        let mean = PIECE << ((total >> 17).max(1).ilog2() & !1).min(4);
        let begin = |start| Piece {
            source: it.hold(),
            sort,
            start,
            length: 0,
            signature: 0,
        };
        let (mut pieces, mut piece, mut at, mut weight, mut rolling) = (Vec::new(), begin(0), 0, 0, 0_u64);
        let (mut has_nodes, mut signature, mut recalled) = (false, sort.sign(0), self.recall.nodes);
        for first in (0..total).step_by(BATCH) {
            let (start, mut ends) = (self.reader.read.len(), [0; BATCH]);
            let ends = &mut ends[..BATCH.min(total - first)];
            self.reader.batch(it, sort, at, ends)?;
            at = ends[ends.len() - 1];
            let (mut met, nodes) = ([None; 2 * BATCH], std::mem::take(&mut has_nodes));
            let batch = &self.reader.read[start..];
            // Short loops let the processor wait for many places in memory at once. A node that was met need not be fetched at all.
            if nodes {
                batch.iter().for_each(|it| self.numbers.prefetch(it.address()));
                for (met, it) in met.iter_mut().zip(batch) {
                    *met = self.numbers.near(it.address());
                }
            }
            for (met, it) in met.iter_mut().zip(batch) {
                if let Some((block, place)) = met.take_if(|number| self.mark(*number) == 0).map(split)
                    && let Some(block) = self.blocks.get(block)
                {
                    prefetch(block.nodes.as_ptr().wrapping_add(place).addr());
                }
                if met.is_none() {
                    prefetch(it.address());
                }
            }
            if nodes && std::mem::replace(&mut recalled, self.recall.nodes) == recalled {
                let unmet = met.iter().zip(batch).filter(|(met, _)| met.is_none());
                unmet.for_each(|(_, it)| self.reader.prefetch_items(*it));
            }
            for (index, end) in ends.iter().enumerate() {
                let before = weight;
                for (place, met) in (index * width..).zip(&met[index * width..][..width]) {
                    let it = self.reader.read[start + place];
                    if met.is_none()
                        && let Some((atom, size)) = self.reader.atoms.sign(it)
                    {
                        (signature, weight, rolling) = (
                            mix(signature, atom),
                            weight + size + 2,
                            (rolling << 2).wrapping_add(atom),
                        );
                        continue;
                    }
                    let item = match *met {
                        Some(number) => self.reference(number)?,
                        None => self.item(it)?,
                    };
                    if is_noted {
                        self.note_item(it, item)?;
                    }
                    has_nodes |= item.mark != 0;
                    if item.mark > 1 && is_key(sort, place) {
                        self.final_mark(it, item.mark, Some(sort))?;
                    }
                    signature = mix(signature, item.signature);
                    weight += usize::from(item.weight);
                    // Addresses would move the borders in another process.
                    if matches!(item.form, Form::Atom(_) | Form::Node) {
                        rolling = (rolling << 2).wrapping_add(item.signature);
                    }
                }
                piece.length += 1;
                if weight >= 4 * mean || weight >= mean / 2 && (mix(0, rolling) as usize & (mean - 1)) < weight - before
                {
                    piece.signature = std::mem::replace(&mut signature, sort.sign(0));
                    pieces.try_push(std::mem::replace(&mut piece, begin(*end)))?;
                    weight = 0;
                }
            }
            self.reader.done(start)?;
            self.visit_deep()?;
        }
        // A thread that only appends leaves the items as they were when this began.
        if count() < total {
            return Err(Stop::Refused);
        }
        pieces.try_push(Piece { signature, ..piece })?;
        self.found.items += total * width;
        self.pieces.try_reserve(pieces.len())?;
        let first = self.pieces.len();
        self.pieces.append(&mut pieces);
        Ok(first..self.pieces.len())
    }
}

/// A set has no positions in the stable ABI, so its items are copied into a list. The plan of its table follows in short parts,
/// so that a change of the set changes few pieces, and then the number of items.
pub(super) fn listed(it: Object, sort: Sort) -> Result<Owned> {
    if sort != Sort::Set {
        return Ok(it.hold());
    }
    let mut items = Vec::new();
    it.referents(&mut items)?;
    let plan = it.plan()?;
    let parts = plan.chunks(LONG_TEXT - 1).map(Owned::bytes);
    let count = Owned::integer(items.len() as i64);
    Owned::list(items.iter().map(|item| Ok(item.hold())).chain(parts).chain([count]))
}
