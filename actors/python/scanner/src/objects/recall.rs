//! A scan *recalls* a list, a dictionary or an instance from its note, and does not read its items, while their table was not written.
//!
//! The table's pages say so, and the object says that it still has this table. The object's own page could not tell, because every loop
//! and the garbage collector write to it. The scan does not hold a recalled node.

use std::mem::{replace, take};
use std::num::NonZeroU8;
use std::ops::Range;

use super::memory::{Push, mix};
use super::notes::{Fixed, LongNote, Note};
use super::numbers::{Numbers, join, split};
use super::pieces::{Piece, listed};
use super::reader::{Layout, Sort, Table};
use super::scan::{Form, Item, SOON, Scan, first_mark, is_key};
use super::sys::{Object, Owned, prefetch, with_memory};
use super::waiting::Waiting;
use super::{Result, Stop};
use crate::pages::PAGE;

/// So many nodes take less time than a question about pages.
const FEW: usize = 8192;

/// The bit of a referent that is the upper half of an outside object's address.
const OUTSIDE: u32 = 1 << 31;

#[derive(Default)]
pub(super) struct Recall {
    phase: Phase,
    pub nodes: usize,
    read: usize,
    /// The referents and the pages of the nodes that are being read, innermost last.
    referents: Vec<u32>,
    pages: Vec<u32>,
    /// The referents of recalled nodes: those that are not tried yet, those that have to be read, and outside objects.
    waiting: Waiting,
    unread: Vec<u32>,
    outside: Vec<usize>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The scan neither uses nor makes notes.
    #[default]
    Off,
    Unchecked,
    /// Written pages are known. Later writes are the scan's own, because no code of the notebook and no pickle hook runs.
    Checked,
    /// The walk is over, so writes count again.
    Protected,
}

/// A node's outline, and the starts of its lists in [`Recall`].
pub(super) type Draft = Option<(u64, [usize; 2])>;

enum Referent {
    Node(u32),
    Outside(usize),
}

impl Recall {
    pub(super) fn switch_on(&mut self) {
        self.phase = Phase::Unchecked;
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.unread.is_empty() && self.outside.is_empty()
    }
}

impl Scan {
    /// Meets a node whose note holds, and leaves its referents to `follow`. False if the node has to be read.
    #[inline(always)]
    pub(super) fn recalls(&mut self, it: Object, layout: Layout, number: u32) -> Result<bool> {
        if self.recall.phase == Phase::Unchecked && self.numbers.notes(split(number).0).stamp != 0 {
            self.check_pages();
        }
        Ok(self.recall.phase == Phase::Checked && self.recalls_one(it, layout, number)?)
    }

    /// Meets the referents that wait, and all below them whose notes hold.
    #[inline(never)]
    pub(super) fn follow(&mut self) -> Result {
        while let Some(number) = self.recall.waiting.pop() {
            let (index, place) = split(number);
            self.numbers.prefetch_object(index, place + 2 * SOON);
            let mut is_met = self.mark(number) != 0;
            if !is_met && self.numbers.notes(index).has(place) {
                let it = Object::at(self.numbers.address(number))?;
                let layout = self.reader.layout(it)?;
                is_met = !self.reader.is_named(it) && self.recalls_one(it, layout, number)?;
            } else if !is_met
                && let Some(note) = self.numbers.notes(index).fixed(place)
                && !self.reader.is_named(Object::at(self.numbers.address(number))?)
            {
                self.take_recalled(number, note.mark.get(), note.signature, note.items as usize)?;
                is_met = true;
            }
            if is_met {
                self.reference(number)?;
            } else {
                self.recall.unread.try_push(number)?;
            }
        }
        Ok(())
    }

    /// The note of a part of an array whose elements cannot change: a signature of the addresses of its nodes, and their numbers.
    pub(super) fn note_column(&self, elements: Object) -> Result<Owned> {
        let (mut numbers, mut note) = (Vec::new(), Vec::new());
        for at in 0..elements.list_len() {
            self.met(elements.list_item(at)?.address())
                .map_or(Ok(()), |it| numbers.try_push(it))?;
        }
        numbers.sort_unstable();
        numbers.dedup();
        note.try_reserve(8 + 4 * numbers.len())?;
        note.extend(self.numbers.sign(numbers.iter().copied()).to_ne_bytes());
        note.extend(numbers.into_iter().flat_map(u32::to_ne_bytes));
        Owned::bytes(&note)
    }

    /// Meets the nodes of such a note, whose array was not written since. False if they have to be read.
    pub(super) fn recalls_column(&mut self, note: &[u8]) -> Result<bool> {
        let (signature, numbers) = note.split_first_chunk().ok_or(Stop::Refused)?;
        let mut numbers = numbers.as_chunks().0.iter().copied().map(u32::from_ne_bytes);
        if self.recall.phase == Phase::Unchecked {
            self.check_pages();
        }
        if self.recall.phase != Phase::Checked || self.numbers.sign(numbers.clone()).to_ne_bytes() != *signature {
            return Ok(false);
        }
        self.recall.nodes += 1;
        self.enter_by(|scan| numbers.try_for_each(|it| scan.recall.waiting.insert(it)).map(|()| true))
    }

    /// The pieces of a long container.
    #[inline(never)]
    pub(super) fn cut_or_recall(&mut self, it: Object, sort: Sort, number: u32) -> Result<Range<usize>> {
        let (index, place) = split(number);
        let table = if sort == Sort::Set {
            Table::Set(it)
        } else {
            Table::Of(it, sort == Sort::Dict)
        };
        if self.recall.phase == Phase::Unchecked && table.outline()[0] > 4 * FEW {
            self.check_pages();
        }
        if self.recall.phase != Phase::Checked {
            return self.cut(listed(it, sort)?, sort, false);
        }
        let (outline, old) = (outline(it, table), self.numbers.notes_mut(index).long.remove(&place));
        let holds =
            |note: &LongNote| note.outline == outline && self.numbers.stamps.are_unwritten(&note.pages, note.stamp);
        let (note, pieces) = match old.filter(holds) {
            Some(note) if note.edges == self.edges(table, sort)? => self.recall_long(it, sort, note)?,
            _ => self.read_long(it, sort, table)?,
        };
        self.numbers.notes_mut(index).long.try_push((place, note))?;
        Ok(pieces)
    }

    /// Reads the items on the first and the last page of a long table, because its neighbours in memory write to these pages.
    fn edges(&mut self, table: Table, sort: Sort) -> Result<u64> {
        let (all, inner, start) = (table.memory(), whole_pages(table), self.reader.read.len());
        if inner.is_empty() {
            return Err(Stop::Refused);
        }
        let (words, objects) = match table {
            Table::Of(it, true) => (
                it.entry_len(),
                it.entry_len().checked_sub(2).ok_or(Stop::Refused)?..it.entry_len(),
            ),
            Table::Set(_) => (2, 0..1),
            _ => (1, 0..1),
        };
        let (size, mut signature) = (8 * words, 0);
        for index in
            (0..(inner.start - all.start).div_ceil(size)).chain((inner.end - all.start) / size..all.len() / size)
        {
            with_memory(all.start + index * size, size, |entry| {
                let entry = entry.as_chunks().0;
                signature = entry.iter().copied().map(u64::from_ne_bytes).fold(signature, mix);
                // A set leaves a marker with this hash in the place of a removed item.
                let found = entry[objects.clone()]
                    .iter()
                    .filter(|_| sort != Sort::Set || entry[1] != [0xff; 8]);
                found
                    .flat_map(|it| Object::at(usize::from_ne_bytes(*it)))
                    .try_for_each(|it| self.reader.read.try_push(it))
            })?;
        }
        for at in start..self.reader.read.len() {
            let item = self.item(self.reader.read[at])?;
            if item.mark > 1 && is_key(sort, at - start) {
                self.final_mark(self.reader.read[at], item.mark, Some(sort))?;
            }
            signature = mix(signature, item.signature);
        }
        self.reader.done(start)?;
        self.visit_deep().map(|()| signature)
    }

    fn recall_long(&mut self, it: Object, sort: Sort, note: LongNote) -> Result<(LongNote, Range<usize>)> {
        self.recall.nodes += 1;
        for &number in &note.nodes {
            if !self.numbers.was_given(number, note.stamp) {
                return Err(Stop::Refused);
            }
            self.recall.waiting.insert(number)?;
        }
        note.outside
            .keys()
            .try_for_each(|address| self.recall.outside.try_push(*address))?;
        let first = self.pieces.len();
        for &(start, length, signature) in &note.pieces {
            self.found.items += length << u8::from(sort == Sort::Dict);
            self.pieces.try_push(Piece {
                source: it.hold(),
                sort,
                start,
                length,
                signature,
            })?;
        }
        Ok((note, first..self.pieces.len()))
    }

    fn read_long(&mut self, it: Object, sort: Sort, table: Table) -> Result<(LongNote, Range<usize>)> {
        let (pages, referents) = (take(&mut self.recall.pages), take(&mut self.recall.referents));
        self.note_memory(whole_pages(table))?;
        let pieces = self.cut(listed(it, sort)?, sort, true)?;
        let (stamp, pages) = (self.numbers.stamps.now, replace(&mut self.recall.pages, pages));
        let mut note = LongNote {
            stamp,
            outline: outline(it, table),
            edges: self.edges(table, sort)?,
            pages,
            ..LongNote::default()
        };
        for referent in referents_of(&replace(&mut self.recall.referents, referents)) {
            match referent {
                Referent::Node(number) => note.nodes.try_push(number)?,
                Referent::Outside(address) => note.outside.try_push((address, ()))?,
            }
        }
        for piece in &self.pieces[pieces.clone()] {
            note.pieces.try_push((piece.start, piece.length, piece.signature))?;
        }
        Ok((note, pieces))
    }

    #[inline(always)]
    fn recalls_one(&mut self, it: Object, layout: Layout, number: u32) -> Result<bool> {
        let (index, place) = split(number);
        let (notes, recall) = (self.numbers.notes(index), &mut self.recall);
        let (Some(note), Some(container)) = (notes.get(place), self.reader.container(it, layout)?) else {
            return Ok(false);
        };
        if outline(it, container) != note.outline || !self.numbers.stamps.are_unwritten(note.pages, notes.stamp) {
            return Ok(false);
        }
        for referent in referents_of(note.referents) {
            match referent {
                Referent::Node(number) if self.numbers.was_given(number, notes.stamp) => {
                    recall.waiting.insert(number)?;
                }
                Referent::Node(_) => return Err(Stop::Refused),
                Referent::Outside(address) if recall.outside.iter().rev().take(4).any(|it| *it == address) => {}
                Referent::Outside(address) => recall.outside.try_push(address)?,
            }
        }
        self.take_recalled(number, first_mark(layout), note.signature, container.items())?;
        Ok(true)
    }

    #[inline(always)]
    fn take_recalled(&mut self, number: u32, mark: u8, signature: u64, items: usize) -> Result {
        self.recall.nodes += 1;
        self.found.nodes += 1;
        self.found.items += items;
        let block = self.block_with(number)?;
        (block.marks[split(number).1], block.signature) = (mark, block.signature.wrapping_add(signature));
        Ok(())
    }

    /// The node that was just read cannot change.
    #[inline(always)]
    pub(super) fn note_fixed(&mut self, number: u32, signature: u64, items: usize) -> Result {
        let ((index, place), items) = (split(number), items as u32);
        let mark = NonZeroU8::new(self.mark(number)).filter(|_| self.recall.phase == Phase::Checked);
        self.numbers
            .notes_mut(index)
            .set_fixed(place, mark.map(|mark| Fixed { signature, items, mark }))
    }

    /// Reads the referents of recalled nodes. Each has to travel as it did, because its holder's signature says so.
    pub(super) fn read_referents(&mut self) -> Result {
        self.follow()?;
        let mut unread = take(&mut self.recall.unread);
        unread.sort_unstable();
        unread.dedup();
        for (at, number) in unread.iter().enumerate() {
            prefetch(unread.get(at + 8).map_or(0, |it| self.numbers.address(*it)));
            if self.item(Object::at(self.numbers.address(*number))?)?.number != *number {
                return Err(Stop::Refused);
            }
        }
        while let Some(address) = self.recall.outside.pop() {
            if !matches!(self.item(Object::at(address)?)?.form, Form::Outside) {
                return Err(Stop::Refused);
            }
        }
        Ok(())
    }

    /// Begins the note of a node that is read.
    #[inline(always)]
    pub(super) fn draft(&mut self, it: Object, layout: Layout) -> Result<Draft> {
        self.recall.read += 1;
        if self.recall.phase == Phase::Unchecked && self.recall.read > FEW {
            self.check_pages();
        }
        if self.recall.phase != Phase::Checked {
            return Ok(None);
        }
        let Some(container) = self.reader.container(it, layout)? else {
            return Ok(None);
        };
        let starts = [self.recall.pages.len(), self.recall.referents.len()];
        self.note_memory(container.memory())?;
        Ok(Some((outline(it, container), starts)))
    }

    #[inline(always)]
    fn note_memory(&mut self, span: Range<usize>) -> Result {
        if !span.is_empty() {
            for page in span.start / PAGE..span.end.div_ceil(PAGE) {
                self.recall.pages.try_push(self.numbers.stamps.want(page)?)?;
            }
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn note_item(&mut self, it: Object, item: Item) -> Result {
        match item.form {
            Form::Node => self.recall.referents.try_push(item.number),
            Form::Outside => {
                self.recall.referents.try_push(it.address() as u32)?;
                self.recall.referents.try_push((it.address() >> 32) as u32 | OUTSIDE)
            }
            // Not-a-number becomes an outside object when a variable takes it.
            Form::Atom(Sort::Float) if it.float().is_nan() => self.note_memory(it.address()..it.address() + 1),
            Form::Atom(_) | Form::Value => Ok(()),
        }
    }

    /// Ends the note of a node, with its share of its block's signature.
    #[inline(always)]
    pub(super) fn note(&mut self, draft: Draft, number: u32, signature: u64) -> Result {
        let (index, place) = split(number);
        let (notes, recall) = (self.numbers.notes_mut(index), &mut self.recall);
        let Some((outline, [first_page, first_referent])) = draft else {
            notes.remove(place);
            return Ok(());
        };
        let (pages, referents) = (&recall.pages[first_page..], &recall.referents[first_referent..]);
        let note = Note {
            signature,
            outline,
            pages,
            referents,
        };
        notes.put(place, &note)?;
        recall.pages.truncate(first_page);
        recall.referents.truncate(first_referent);
        Ok(())
    }

    /// The walk is over. The nodes of changed blocks are held now, because they are encoded between pickle hooks.
    pub(super) fn protect(&mut self) -> Result {
        self.reader.last_thread = None;
        if self.recall.phase != Phase::Checked {
            return Ok(());
        }
        for (index, block) in self
            .blocks
            .iter_mut()
            .enumerate()
            .filter(|(_, it)| !it.marks.is_empty())
        {
            if self.numbers.notes(index).signature != block.signature {
                for place in 0..block.marks.len() {
                    if block.marks[place] != 0 && block.nodes.get(place).is_none_or(Option::is_none) {
                        block.hold(place, Object::at(self.numbers.address(join(index, place)))?)?;
                    }
                }
            }
            let (now, notes) = (self.numbers.stamps.now, self.numbers.notes_mut(index));
            notes.retain(&block.marks)?;
            (notes.stamp, notes.signature) = (now, block.signature);
        }
        self.recall.phase = Phase::Protected;
        self.numbers.stamps.protect();
        Ok(())
    }

    /// Lets the objects go. That only writes their counts of references, unless the scan is their last holder.
    pub(super) fn end(mut self) -> Numbers {
        let mut numbers = take(&mut self.numbers);
        if self.recall.phase == Phase::Protected {
            numbers.stamps.check();
            let blocks = take(&mut self.blocks);
            drop(self);
            let nodes = blocks.into_iter().flat_map(|block| block.nodes).flatten();
            let orphans: Vec<_> = nodes.filter(|it| it.get().references() == 1).collect();
            numbers.stamps.protect();
            // The next walk may make other objects in the same memory, and its writes do not count.
            if !orphans.is_empty() {
                numbers.drop_notes();
            }
        }
        numbers
    }

    fn check_pages(&mut self) {
        self.recall.phase = Phase::Checked;
        self.numbers.stamps.check();
    }
}

#[inline(always)]
fn outline(it: Object, container: Table) -> u64 {
    let [length, first, second] = container.outline().map(|word| word as u64);
    let identity = mix(mix(0, it.address() as u64), it.class().address() as u64);
    mix(identity, mix(mix(0, first ^ length.rotate_right(16)), second))
}

fn whole_pages(table: Table) -> Range<usize> {
    table.memory().start.next_multiple_of(PAGE)..table.memory().end / PAGE * PAGE
}

/// From the last to the first.
#[inline(always)]
fn referents_of(words: &[u32]) -> impl Iterator<Item = Referent> {
    let mut words = words.iter().rev();
    std::iter::from_fn(move || match *words.next()? {
        word if word & OUTSIDE == 0 => Some(Referent::Node(word)),
        word => Some(Referent::Outside(
            ((word ^ OUTSIDE) as usize) << 32 | *words.next()? as usize,
        )),
    })
}
