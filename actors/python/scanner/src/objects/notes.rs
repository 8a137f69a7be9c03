//! A *note* has all that a scan has learnt from one node, and the pages that it has read for that.

use std::num::NonZeroU8;

use super::Result;
use super::memory::Map;

/// A note begins with its signature, its outline, and the lengths of its two lists.
const HEAD: usize = 5;

pub(super) struct Note<'a> {
    pub signature: u64,
    /// A hash of the class, the length and the place of the table.
    pub outline: u64,
    pub pages: &'a [u32],
    /// The numbers of nodes, and two words for each outside object.
    pub referents: &'a [u32],
}

/// The note of a long container's items.
#[derive(Default)]
pub(super) struct LongNote {
    /// The scan that has read them.
    pub stamp: u32,
    pub outline: u64,
    /// The pages that lie wholly in the table, and the signature of the items on the other two.
    pub pages: Vec<u32>,
    pub edges: u64,
    pub nodes: Vec<u32>,
    pub outside: Map<()>,
    /// The start, the length and the signature of each.
    pub pieces: Vec<(isize, usize, u64)>,
}

/// The note of a long text, or of a tuple of atoms and values. Neither can change, so it holds whenever that of a holder does.
#[derive(Clone, Copy)]
pub(super) struct Fixed {
    pub signature: u64,
    pub items: u32,
    pub mark: NonZeroU8,
}

/// The notes of one block.
#[derive(Default)]
pub(super) struct Notes {
    /// All notes held at the end of this scan.
    pub stamp: u32,
    /// The block's signature then.
    pub signature: u64,
    /// By place.
    pub long: Map<LongNote>,
    fixed: Vec<Option<Fixed>>,
    /// The end of the head in `words` for each place, or zero.
    heads: Vec<u32>,
    words: Vec<u32>,
    unused: usize,
}

impl Note<'_> {
    fn len(&self) -> usize {
        HEAD + self.pages.len() + self.referents.len()
    }
}

impl Notes {
    #[inline(always)]
    pub(super) fn fixed(&self, place: usize) -> Option<Fixed> {
        *self.fixed.get(place)?
    }

    #[inline(always)]
    pub(super) fn set_fixed(&mut self, place: usize, note: Option<Fixed>) -> Result {
        if note.is_some() && self.fixed.len() <= place {
            let count = (place + 1).next_power_of_two();
            self.fixed.try_reserve_exact(count - self.fixed.len())?;
            self.fixed.resize(count, None);
        }
        if let Some(old) = self.fixed.get_mut(place) {
            *old = note;
        }
        Ok(())
    }

    pub(super) fn has(&self, place: usize) -> bool {
        self.heads.get(place).is_some_and(|it| *it != 0)
    }

    #[inline(always)]
    pub(super) fn get(&self, place: usize) -> Option<Note<'_>> {
        let start = (*self.heads.get(place)? as usize).checked_sub(HEAD)?;
        let (&[low, high, outline_low, outline_high, sizes], rest) = self.words[start..].split_first_chunk()?;
        let (pages, rest) = rest.split_at(sizes as usize & 0xffff);
        Some(Note {
            signature: u64::from(high) << 32 | u64::from(low),
            outline: u64::from(outline_high) << 32 | u64::from(outline_low),
            pages,
            referents: &rest[..sizes as usize >> 16],
        })
    }

    /// A note that is too long is left out.
    #[inline(always)]
    pub(super) fn put(&mut self, place: usize, note: &Note) -> Result {
        if note.len() > 0xffff {
            self.remove(place);
            return Ok(());
        }
        if self.get(place).is_none_or(|old| old.len() != note.len()) {
            self.remove(place);
            self.make_room(place, note.len())?;
        }
        let (signature, outline, sizes) = (
            note.signature,
            note.outline,
            note.referents.len() << 16 | note.pages.len(),
        );
        let (head, rest) = self.words[self.heads[place] as usize - HEAD..].split_at_mut(HEAD);
        head.copy_from_slice(&[signature, signature >> 32, outline, outline >> 32, sizes as u64].map(|it| it as u32));
        let lists = note.pages.iter().chain(note.referents);
        rest.iter_mut().zip(lists).for_each(|(word, new)| *word = *new);
        Ok(())
    }

    pub(super) fn remove(&mut self, place: usize) {
        if let Some(old) = self.get(place) {
            (self.unused, self.heads[place]) = (self.unused + old.len(), 0);
        }
    }

    /// Keeps the notes of the places that have a mark.
    pub(super) fn retain(&mut self, marks: &[u8]) -> Result {
        if marks.len() < self.heads.len() || marks.contains(&0) {
            let unmet = (0..self.heads.len()).filter(|place| marks.get(*place).is_none_or(|mark| *mark == 0));
            unmet.for_each(|place| self.remove(place));
        }
        self.long
            .retain(|place, _| marks.get(*place).is_some_and(|mark| *mark != 0));
        if 3 * self.unused > self.words.len() {
            let mut old = std::mem::take(self);
            (self.long, self.fixed) = (std::mem::take(&mut old.long), std::mem::take(&mut old.fixed));
            (0..old.heads.len()).try_for_each(|place| old.get(place).map_or(Ok(()), |note| self.put(place, &note)))?;
        }
        self.words.shrink_to_fit();
        Ok(())
    }

    fn make_room(&mut self, place: usize, len: usize) -> Result {
        if self.heads.len() <= place {
            let count = (place + 1).next_power_of_two();
            self.heads.try_reserve_exact(count - self.heads.len())?;
            self.heads.resize(count, 0);
        }
        self.words.try_reserve(len)?;
        self.heads[place] = (self.words.len() + HEAD) as u32;
        self.words.resize(self.words.len() + len, 0);
        Ok(())
    }
}
