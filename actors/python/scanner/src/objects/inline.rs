//! An instance of Python 3.11 or later has *inline* attributes and no dictionary, until code asks for its `__dict__`.
//!
//! Code is up to three times as slow with that dictionary. So the scanner reads inline attributes where they are, and *folds* the
//! dictionaries that a pickle or a load has left. None of this is in the stable ABI: it is off until `compat/inline.py` has checked it.
#![allow(unsafe_code)]

use std::ops::Range;
use std::ptr;
use std::sync::OnceLock;

use super::Result;
use super::memory::{Addresses, Map, Push};
use super::reader::integers;
use super::sys::{Object, Owned, Py_DecRef, word};

/// The places of `tp_basicsize` and `tp_flags` among the words of a class, and two of the flags.
const SIZE_AT: usize = 4;
const FLAGS_AT: usize = 21;
const INLINE_VALUES: usize = 1 << 2;
const MANAGED_DICT: usize = 1 << 4;

/// An instance has the address of its dictionary so many bytes before its own. Python 3.11 has that of its values before that.
const DICT_BEFORE: usize = 24;
const VALUES_BEFORE: usize = 32;

static PYTHON: OnceLock<Python> = OnceLock::new();

struct Python {
    minor: usize,
    /// The place of `ht_cached_keys` among the words of a class.
    keys_at: usize,
    dict: Object,
}

/// This is borrowed from its instance, like an [`Object`].
#[derive(Clone, Copy)]
pub(super) struct Inline {
    keys: usize,
    values: usize,
    /// Since 3.13, the values lie in the instance, between a header and their order. Before, the order runs backwards from them.
    is_embedded: bool,
}

pub(super) fn switch_on(minor: usize, keys_at: usize, dict: Object) {
    PYTHON.get_or_init(|| Python { minor, keys_at, dict });
}

// SAFETY, for the whole file: the objects live, and the flags of a class say that its instances have the checked layout.
impl Python {
    /// The keys that the instances of a class share.
    #[inline(always)]
    fn keys(&self, it: Object) -> Option<usize> {
        let flag = if self.minor < 13 { MANAGED_DICT } else { INLINE_VALUES };
        let class = it.class().address();
        unsafe { (word(class, FLAGS_AT) & flag != 0).then(|| word(class, self.keys_at)) }.filter(|keys| *keys != 0)
    }
}

/// The values in an instance itself, while they are in use.
#[inline(always)]
unsafe fn embedded(it: Object) -> Option<usize> {
    let values = it.address() + unsafe { word(it.class().address(), SIZE_AT) };
    (unsafe { byte(values + 3) } != 0).then_some(values)
}

impl Inline {
    #[inline(always)]
    pub(super) fn of(it: Object) -> Option<Self> {
        let python = PYTHON.get()?;
        let keys = python.keys(it)?;
        let values = match (python.minor, unsafe { word(it.address() - DICT_BEFORE, 0) }) {
            (11, 0) => unsafe { word(it.address() - VALUES_BEFORE, 0) },
            (12, tagged) if tagged % 2 == 1 => tagged + 1,
            (13.., 0) => unsafe { embedded(it) }?,
            _ => 0,
        };
        (values != 0).then_some(Self {
            keys,
            values,
            is_embedded: python.minor >= 13,
        })
    }

    #[inline(always)]
    pub(super) fn len(self) -> usize {
        unsafe {
            byte(if self.is_embedded {
                self.values + 1
            } else {
                self.values - 2
            })
        }
    }

    /// The names and the values, in the order in which they were set.
    #[inline(always)]
    pub(super) fn pairs(self) -> impl Iterator<Item = Result<[Object; 2]>> {
        (0..self.len()).map(move |at| unsafe {
            let (first, order) = if self.is_embedded {
                (self.values + 8, self.values + 8 + 8 * byte(self.values) + at)
            } else {
                (self.values, self.values - 3 - at)
            };
            let (entries, index) = (self.keys + 32 + (1 << byte(self.keys + 9)), byte(order));
            Ok([Object::at(word(entries, 2 * index))?, Object::at(word(first, index))?])
        })
    }

    /// This and [`Self::table`] are the same as those of its dictionary would be.
    #[inline(always)]
    pub(super) fn outline(self) -> [usize; 3] {
        [self.len(), self.keys, self.values]
    }

    #[inline(always)]
    pub(super) fn table(self) -> Range<usize> {
        self.values..self.values + 8 * (unsafe { word(self.keys, 3) } + 1)
    }
}

/// Frees the dictionary of a plain instance, if nothing else has it and it still has the keys of the class. The values stay in their place.
pub(super) fn fold(it: Object) -> Option<()> {
    let python = PYTHON.get()?;
    let (shared, place) = (python.keys(it)?, it.address() - DICT_BEFORE);
    let dict = Object::at(unsafe { word(place, 0) }).ok();
    let dict = dict.filter(|it| it.address() % 2 == 0 && it.class() == python.dict && it.references() == 1)?;
    let ([length, keys, values], is_embedded) = (dict.outline(true), python.minor >= 13);
    let inline = Inline {
        keys,
        values,
        is_embedded,
    };
    unsafe {
        let is_watched = python.minor >= 12 && byte(dict.address() + 24) != 0;
        let is_own = keys == shared && values != 0 && (!is_embedded || embedded(it) == Some(values));
        if is_watched || !is_own || inline.len() != length {
            return None;
        }
        set(place, if python.minor == 12 { values - 1 } else { 0 });
        if python.minor == 11 {
            set(it.address() - VALUES_BEFORE, values);
        }
        // A dictionary does not free embedded values. Others have to be taken from it, with its reference to the keys.
        if !is_embedded {
            set(keys, word(keys, 0) - 1);
            [2, 4, 5].into_iter().for_each(|at| set(dict.address() + 8 * at, 0));
        }
    }
    Py_DecRef(dict);
    Some(())
}

/// A role says what the search does with the instances of a class.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Pass,
    Fold,
    /// The shim knows better than the collector where it leads.
    HandBack,
}

/// The request has a list of roots, the addresses of the objects to skip, and the addresses of the classes of each [`Role`].
pub(super) fn fold_below(request: Object) -> Result<Owned> {
    let (mut roles, mut ends, mut met) = (Map::default(), Map::default(), Addresses::default());
    integers(request.list_item(2)?).try_for_each(|it| ends.try_push((it as usize, ())))?;
    for (at, role) in (3..).zip([Role::Pass, Role::Fold, Role::HandBack]) {
        integers(request.list_item(at)?).try_for_each(|class| roles.try_push((class as usize, role)))?;
    }
    let (mut waiting, rest) = (Vec::new(), Owned::list([])?);
    request.list_item(1)?.referents(&mut waiting)?;
    while let Some(it) = waiting.pop() {
        let Some(&role) = roles.get(&it.class().address()) else {
            continue;
        };
        if ends.contains_key(&it.address()) || it.references() > 1 && met.get(it.address()).is_some() {
            continue;
        }
        if it.references() > 1 {
            met.set(it.address(), 0)?;
        }
        if role == Role::Fold {
            fold(it);
        }
        match role {
            Role::HandBack => rest.append(it)?,
            _ => it.referents(&mut waiting)?,
        }
    }
    Ok(rest)
}

#[inline(always)]
unsafe fn byte(address: usize) -> usize {
    unsafe { ptr::with_exposed_provenance::<u8>(address).read() }.into()
}

unsafe fn set(address: usize, value: usize) {
    unsafe { ptr::with_exposed_provenance_mut::<usize>(address).write(value) }
}
