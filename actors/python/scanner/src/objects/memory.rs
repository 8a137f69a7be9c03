//! Collections that report a lack of memory. Rust's usual abort would end the user's session.

use std::collections::{HashMap, TryReserveError};
use std::hash::{BuildHasherDefault, Hasher};

use super::{Result, Stop, sys};

/// A page of an [`Addresses`] covers one pool of Python's allocator, whose objects have one size.
const PAGE: usize = 16 << 10;

/// A process has its objects in few regions of this size.
const REGION: usize = 256 << 20;

/// No two containers or instances begin within so many bytes: each has its head and that of the collector.
const GRAIN: usize = 32;

pub(super) trait Push<T> {
    fn try_push(&mut self, item: T) -> Result;
}

/// A map of addresses or signatures.
pub(super) type Map<V> = HashMap<usize, V, BuildHasherDefault<Mixer>>;

#[derive(Default)]
pub(super) struct Mixer(u64);

/// A number for each of millions of objects. Neighbours in memory are neighbours here, so a scan seldom misses the processor's cache.
#[derive(Default)]
pub(super) struct Addresses(Vec<(usize, Vec<Option<Page>>)>);

type Page = Box<[u32; PAGE / GRAIN]>;

/// Adds a value to a signature. Every bit of both reaches every bit of the result.
pub(super) fn mix(signature: u64, value: u64) -> u64 {
    let product = u128::from(signature.wrapping_add(0x2d35_8dcc_aa6c_78a5) ^ value) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}

impl Addresses {
    #[inline(always)]
    pub(super) fn get(&self, address: usize) -> Option<u32> {
        self.find(address)?.checked_sub(1)
    }

    pub(super) fn prefetch(&self, address: usize) {
        if let Some(cell) = self.find(address) {
            sys::prefetch(std::ptr::from_ref(cell).addr());
        }
    }

    #[inline(always)]
    fn find(&self, address: usize) -> Option<&u32> {
        let (_, pages) = self.0.iter().find(|(region, _)| *region == address / REGION)?;
        Some(&pages[address % REGION / PAGE].as_ref()?[address % PAGE / GRAIN])
    }

    pub(super) fn set(&mut self, address: usize, number: u32) -> Result {
        *self.cell(address)? = number + 1;
        Ok(())
    }

    /// Removes an address, unless it has got another number.
    pub(super) fn remove(&mut self, address: usize, number: u32) {
        if self.get(address) == Some(number)
            && let Ok(cell) = self.cell(address)
        {
            *cell = 0;
        }
    }

    pub(super) fn shrink(&mut self) {
        for page in self.0.iter_mut().flat_map(|(_, pages)| pages) {
            page.take_if(|page| page.iter().all(|cell| *cell == 0));
        }
        self.0.retain(|(_, pages)| pages.iter().any(Option::is_some));
    }

    fn cell(&mut self, address: usize) -> Result<&mut u32> {
        let at = self
            .0
            .iter()
            .take_while(|(region, _)| *region != address / REGION)
            .count();
        if at == self.0.len() {
            self.0.try_push((address / REGION, empty(REGION / PAGE)?))?;
        }
        let page = match &mut self.0[at].1[address % REGION / PAGE] {
            Some(page) => page,
            none => none.insert(empty(PAGE / GRAIN)?.try_into().map_err(|_| Stop::NoMemory)?),
        };
        Ok(&mut page[address % PAGE / GRAIN])
    }
}

fn empty<T: Default>(length: usize) -> Result<Vec<T>> {
    let mut made = Vec::new();
    made.try_reserve_exact(length)?;
    made.resize_with(length, T::default);
    Ok(made)
}

impl<T> Push<T> for Vec<T> {
    #[inline]
    fn try_push(&mut self, item: T) -> Result {
        if self.len() == self.capacity() {
            self.try_reserve(1)?;
        }
        self.push(item);
        Ok(())
    }
}

impl<V> Push<(usize, V)> for Map<V> {
    fn try_push(&mut self, (key, value): (usize, V)) -> Result {
        self.try_reserve(1)?;
        self.insert(key, value);
        Ok(())
    }
}

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_usize(usize::from(*byte)));
    }

    fn write_usize(&mut self, key: usize) {
        self.0 = mix(self.0, key as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl From<TryReserveError> for Stop {
    fn from(_: TryReserveError) -> Self {
        Self::NoMemory
    }
}
