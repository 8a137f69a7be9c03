//! The quick way for short texts and numbers, which are most of the items of a scan.

use super::Result;
use super::memory::mix;
use super::reader::Sort;
use super::sys::{Object, Owned, prefetch};

/// A text of this size is no atom.
pub(super) const LONG_TEXT: usize = 256;

/// The sizes of the table of texts: at first, and in a long scan, where it may hold a vocabulary.
const FEW: usize = 1 << 8;
const MANY: usize = 1 << 16;

/// Objects that were made in a row lie in a row, so memory is fetched so many bytes ahead.
pub(super) const AHEAD: usize = 2048;

/// A text with so many holders is likely to come again.
const SHARED: u32 = 4;

#[derive(Default)]
pub(super) struct Atoms {
    text: Option<Object>,
    integer: Option<Object>,
    float: Option<Object>,
    truth: Option<Object>,
    none: Option<Object>,
    /// Recent texts by their addresses, with their signatures. They are held, so their addresses are their own.
    texts: Vec<(Option<Owned>, u64)>,
    sizes: Vec<u8>,
}

impl Atoms {
    pub(super) fn learn(&mut self, class: Object, sort: Sort) -> Result {
        match sort {
            Sort::Str => self.text = Some(class),
            Sort::Int => self.integer = Some(class),
            Sort::Float => self.float = Some(class),
            Sort::Bool => self.truth = Some(class),
            Sort::None => self.none = Some(class),
            _ => {}
        }
        self.resize(FEW)
    }

    pub(super) fn grow(&mut self) -> Result {
        self.resize(MANY)
    }

    /// Mixes the atoms at the start of `items` into a signature. Gives that, their number and their weight.
    #[inline(always)]
    pub(super) fn run(&mut self, items: &[Object], mut signature: u64) -> (u64, usize, usize) {
        let (mut count, mut total) = (0, 0);
        while let Some((atom, size)) = items.get(count).and_then(|it| self.sign(*it)) {
            (signature, count, total) = (mix(signature, atom), count + 1, total + size + 2);
        }
        (signature, count, total)
    }

    /// As [`Sort::atom`], for the usual atoms.
    #[inline(always)]
    pub(super) fn sign(&mut self, it: Object) -> Option<(u64, usize)> {
        let class = Some(it.class());
        if class == self.text {
            if it.references() < SHARED {
                prefetch(it.address() + AHEAD);
                return short(it);
            }
            let at = (it.address() >> 6 ^ it.address() >> 22) & self.texts.len().wrapping_sub(1);
            let recent = self.texts.get_mut(at)?;
            if recent.0.as_ref().map(Owned::get) == Some(it) {
                return Some((recent.1, self.sizes[at].into()));
            }
            let (signature, size) = short(it)?;
            *recent = (Some(it.hold()), signature);
            self.sizes[at] = size as u8;
            return Some((signature, size));
        }
        prefetch(it.address() + AHEAD);
        if class == self.integer {
            Sort::Int.atom(it)
        } else if class == self.float {
            let value = it.float();
            (!value.is_nan()).then(|| Sort::float(value))
        } else if class == self.truth {
            Sort::Bool.atom(it)
        } else if class == self.none {
            Sort::None.atom(it)
        } else {
            None
        }
    }

    /// The sort of an object that [`Self::sign`] has signed.
    #[inline(always)]
    pub(super) fn sort(&self, it: Object) -> Sort {
        match Some(it.class()) {
            class if class == self.text => Sort::Str,
            class if class == self.integer => Sort::Int,
            class if class == self.float => Sort::Float,
            class if class == self.truth => Sort::Bool,
            _ => Sort::None,
        }
    }

    fn resize(&mut self, size: usize) -> Result {
        if self.texts.len() < size {
            self.texts.try_reserve_exact(size - self.texts.len())?;
            self.sizes.try_reserve_exact(size)?;
            self.sizes.resize(size, 0);
            self.texts.resize_with(size, Default::default);
        }
        Ok(())
    }
}

#[inline(always)]
fn short(text: Object) -> Option<(u64, usize)> {
    Sort::Str.atom(text).filter(|(_, size)| *size < LONG_TEXT)
}
