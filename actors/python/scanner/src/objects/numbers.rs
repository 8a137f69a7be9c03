//! The numbers of objects, which last from one scan to the next.
//!
//! A number belongs to an address, and no object is kept alive for it. A new object at the address of a dead one inherits its number.
//! An inherited number is harmless, because signatures come from content alone.

use super::memory::{Addresses, Map, Push, mix};
use super::notes::Notes;
use super::stamps::Stamps;
use super::sys::{Object, prefetch};
use super::witnesses::Witnesses;
use super::{Result, Stop};

/// A block has so many numbers. Stored state depends on it.
pub(super) const BLOCK: usize = 8192;

/// Numbers have to fit pickle's memo.
const BLOCKS: usize = (1 << 31) / BLOCK;

/// A block closes at this many bytes, so that a small change sends little.
const WEIGHT: usize = 128 << 10;

/// After so many new blocks in one scan they get eight times as large, because each delta lists all chunks of its group.
const SMALL_BLOCKS: usize = 32;

#[derive(Default)]
pub(super) struct Numbers {
    pub stamps: Stamps,
    by_address: Addresses,
    blocks: Vec<Block>,
    /// The block that takes new objects.
    open: Option<usize>,
    opened: usize,
}

#[derive(Default)]
struct Block {
    /// Zero stands for a number that is not in use any more.
    addresses: Vec<usize>,
    /// The bytes that it still takes.
    room: usize,
    /// The scan that has opened it. An older note means another block by the same numbers.
    opened: u32,
    notes: Notes,
    witnesses: Vec<Option<Witnesses>>,
}

/// The block of a number, and its place there.
pub(super) fn split(number: u32) -> (usize, usize) {
    (number as usize / BLOCK, number as usize % BLOCK)
}

pub(super) fn join(block: usize, place: usize) -> u32 {
    (block * BLOCK + place) as u32
}

impl Numbers {
    /// The number of a container, an instance or a long text. It may have been given to an address a few bytes away.
    pub(super) fn near(&self, address: usize) -> Option<u32> {
        self.by_address.get(address)
    }

    pub(super) fn prefetch(&self, address: usize) {
        self.by_address.prefetch(address);
    }

    /// The object may be long gone, which a hint does not mind.
    #[inline(always)]
    pub(super) fn prefetch_object(&self, block: usize, place: usize) {
        if let Some(address) = self.blocks[block].addresses.get(place) {
            // An instance has the address of its attributes before its head.
            prefetch(address.wrapping_sub(32));
            prefetch(address + 32);
        }
    }

    /// Whether the next number would take a new block.
    pub(super) fn is_full(&self) -> bool {
        self.open.is_none_or(|block| !self.has_room(block))
    }

    /// Gives a new number.
    pub(super) fn give(&mut self, address: usize) -> Result<u32> {
        let block = match self.open {
            Some(block) if self.has_room(block) => block,
            _ => self.open_new()?,
        };
        let number = join(block, self.blocks[block].addresses.len());
        self.blocks[block].addresses.try_push(address)?;
        self.by_address.set(address, number)?;
        Ok(number)
    }

    /// A new object takes so many bytes.
    pub(super) fn weigh(&mut self, number: u32, bytes: usize) {
        let room = &mut self.blocks[split(number).0].room;
        *room = room.saturating_sub(bytes);
    }

    /// The scan has come to a block, which new objects may fill up.
    pub(super) fn offer(&mut self, block: usize) {
        if self.has_room(block) {
            self.open = Some(block);
        }
    }

    /// Another variable begins. Variables that share a block would travel together.
    pub(super) fn close(&mut self) {
        (self.open, self.opened) = (None, 0);
    }

    pub(super) fn given(&self, block: usize) -> usize {
        self.blocks.get(block).map_or(0, |it| it.addresses.len())
    }

    pub(super) fn forget(&mut self, number: u32) {
        let (block, place) = split(number);
        let address = std::mem::take(&mut self.blocks[block].addresses[place]);
        if address != 0 {
            self.blocks[block].notes.remove(place);
            self.blocks[block].witnesses.get_mut(place).map(Option::take);
            self.by_address.remove(address, number);
        }
    }

    /// Frees all other blocks.
    pub(super) fn keep(&mut self, blocks: &Map<()>) {
        let others = (0..self.blocks.len()).filter(|block| !blocks.contains_key(block));
        if others.map(|block| self.free(block)).sum::<usize>() > 0 {
            self.by_address.shrink();
        }
        self.close();
    }

    /// Takes the numbers that another process has given, in rising order. Objects that had them here get new ones at their next scan.
    pub(super) fn adopt(&mut self, objects: impl Iterator<Item = (u32, usize)>) -> Result {
        self.drop_notes();
        let mut last = None;
        for (number, address) in objects {
            let (block, place) = split(number);
            if last.replace(block) != Some(block) {
                self.reach(block)?;
                self.free(block);
            }
            while self.given(block) <= place {
                self.blocks[block].addresses.try_push(0)?;
            }
            self.blocks[block].addresses[place] = address;
            self.by_address.set(address, number)?;
        }
        Ok(())
    }

    /// Zero for a number that is not in use.
    pub(super) fn address(&self, number: u32) -> usize {
        let (block, place) = split(number);
        self.blocks[block].addresses.get(place).map_or(0, |it| *it)
    }

    /// The signature changes as soon as one of these numbers is freed, or stands for another address.
    pub(super) fn sign(&self, numbers: impl Iterator<Item = u32>) -> u64 {
        numbers.fold(0, |all, it| mix(all, self.address(it) as u64))
    }

    /// An object may inherit the number of one that lay a few bytes away.
    pub(super) fn correct(&mut self, number: u32, address: usize) {
        let (block, place) = split(number);
        self.blocks[block].addresses[place] = address;
    }

    pub(super) fn was_given(&self, number: u32, by_scan: u32) -> bool {
        self.blocks[split(number).0].opened <= by_scan
    }

    pub(super) fn notes(&self, block: usize) -> &Notes {
        &self.blocks[block].notes
    }

    pub(super) fn notes_mut(&mut self, block: usize) -> &mut Notes {
        &mut self.blocks[block].notes
    }

    /// The witnesses of the object's last description, if they still hold.
    pub(super) fn witnesses(&self, it: Object) -> Result<Option<&Witnesses>> {
        let at = self.near(it.address()).map(split);
        match at.and_then(|(block, place)| self.blocks[block].witnesses.get(place)?.as_ref()) {
            Some(found) if found.hold_for(it)? => Ok(Some(found)),
            _ => Ok(None),
        }
    }

    pub(super) fn keep_witnesses(&mut self, number: u32, witnesses: Witnesses) -> Result {
        let (block, place) = split(number);
        let all = &mut self.blocks[block].witnesses;
        (all.len()..=place).try_for_each(|_| all.try_push(None))?;
        all[place] = Some(witnesses);
        Ok(())
    }

    pub(super) fn drop_notes(&mut self) {
        self.blocks.iter_mut().for_each(|it| it.notes = Notes::default());
    }

    fn has_room(&self, block: usize) -> bool {
        self.blocks[block].room > 0 && self.given(block) < BLOCK
    }

    fn open_new(&mut self) -> Result<usize> {
        let block = (0..BLOCKS).find(|it| self.given(*it) == 0).ok_or(Stop::Refused)?;
        self.reach(block)?;
        self.blocks[block].room = if self.opened < SMALL_BLOCKS { WEIGHT } else { 8 * WEIGHT };
        self.blocks[block].opened = self.stamps.now;
        (self.open, self.opened) = (Some(block), self.opened + 1);
        Ok(block)
    }

    fn reach(&mut self, block: usize) -> Result {
        (self.blocks.len()..=block).try_for_each(|_| self.blocks.try_push(Block::default()))
    }

    fn free(&mut self, block: usize) -> usize {
        let given = self.given(block);
        (0..given).for_each(|place| self.forget(join(block, place)));
        self.blocks[block] = Block::default();
        given
    }
}
