//! Collections that report a lack of memory. Rust's usual abort would end the user's session.

use std::collections::{HashMap, TryReserveError};
use std::hash::{BuildHasherDefault, Hasher};

use super::{Result, Stop};

/// A page of an [`Addresses`] covers one pool of Python's allocator, whose objects have one size.
const PAGE: usize = 16 << 10;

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
pub(super) struct Addresses(Map<Vec<u32>>);

/// Adds a value to a signature. Every bit of both reaches every bit of the result.
pub(super) fn mix(signature: u64, value: u64) -> u64 {
    let product = u128::from(signature.wrapping_add(0x2d35_8dcc_aa6c_78a5) ^ value) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}

impl Addresses {
    pub(super) fn get(&self, address: usize) -> Option<u32> {
        self.0.get(&(address / PAGE))?[address % PAGE / GRAIN].checked_sub(1)
    }

    pub(super) fn set(&mut self, address: usize, number: u32) -> Result {
        if !self.0.contains_key(&(address / PAGE)) {
            let mut page = Vec::new();
            page.try_reserve_exact(PAGE / GRAIN)?;
            page.resize(PAGE / GRAIN, 0);
            self.0.try_push((address / PAGE, page))?;
        }
        self.store(address, number + 1);
        Ok(())
    }

    /// Removes an address, unless it has got another number.
    pub(super) fn remove(&mut self, address: usize, number: u32) {
        if self.get(address) == Some(number) {
            self.store(address, 0);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.0.retain(|_, page| page.iter().any(|cell| *cell != 0));
    }

    fn store(&mut self, address: usize, cell: u32) {
        if let Some(page) = self.0.get_mut(&(address / PAGE)) {
            page[address % PAGE / GRAIN] = cell;
        }
    }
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
