//! Reads the content of objects. The shim says once for each class how its instances are laid out.

use std::ops::Range;

use super::memory::{Map, Push, mix};
use super::sys::{Object, Owned};
use super::{Result, Stop};

/// The shim may end a scan after so many items, which take about a millisecond.
const STRIDE: usize = 1 << 16;

const RECENT: usize = 64;

/// The builtin class that gives an object its content. `Sort` in the shim's `layouts.py` has the same order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sort {
    /// Only the shim can read it.
    Other,
    /// As `Other`, and it cannot change.
    Value,
    None,
    Bool,
    Int,
    Float,
    Str,
    Bytes,
    Instance,
    List,
    Dict,
    Set,
    Tuple,
    Frozenset,
    OrderedDict,
}

#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub sort: Sort,
    /// The class is not the builtin one itself.
    pub is_derived: bool,
    /// Code of the class computes its hash.
    pub has_own_hash: bool,
    has_attributes: bool,
    /// A list of `"__dict__"`, the class `dict` and the names of its slots.
    names: Object,
}

/// The places of an object's content in [`Reader::read`]. Keys or names take turns with their values.
pub(super) struct Content {
    pub items: Range<usize>,
    pub attributes: Range<usize>,
    /// A `__dict__` that something else holds too counts as a slot.
    pub slots: Range<usize>,
}

pub(super) struct Reader {
    /// The content of the objects at hand, innermost last. The reader holds it before it calls the shim.
    pub read: Vec<Object>,
    held: Vec<Owned>,
    /// So many of `read` are held.
    safe: usize,
    describe: Owned,
    check: Owned,
    steps: usize,
    layouts: Map<Layout>,
    recent: [Option<(Object, Layout)>; RECENT],
    /// The addresses of the objects that every process has of its own.
    named: Map<()>,
}

impl Sort {
    const ALL: [Self; 15] = [
        Self::Other, Self::Value, Self::None, Self::Bool, Self::Int, Self::Float, Self::Str, Self::Bytes, Self::Instance, Self::List,
        Self::Dict, Self::Set, Self::Tuple, Self::Frozenset, Self::OrderedDict,
    ];

    pub(super) fn has_content(self) -> bool {
        self as u8 >= Self::Instance as u8
    }

    pub(super) fn is_frozen(self) -> bool {
        matches!(self, Self::Tuple | Self::Frozenset)
    }

    /// The signature of a number, a text or a constant, and about its size. It comes from the value, since addresses are used again.
    #[inline(always)]
    pub(super) fn atom(self, it: Object) -> Option<(u64, usize)> {
        let (value, size) = match self {
            Self::Str => (it.hash(), it.text_len()),
            Self::Int | Self::Bool => (it.integer()? as u64, 2),
            Self::Float => (it.float().to_bits(), 7),
            Self::Bytes => (it.hash(), it.bytes_len()),
            Self::None => (0, 0),
            _ => return None,
        };
        Some((self.sign(value) ^ size as u64, size))
    }

    pub(super) fn sign(self, value: u64) -> u64 {
        mix((self as u64).wrapping_mul(0xd6e8_feb8_6659_fd93), value)
    }
}

impl Content {
    pub(super) fn all(&self) -> Range<usize> {
        self.items.start..self.slots.end
    }

    /// The start of the object's signature.
    pub(super) fn sign(&self, class: Object) -> u64 {
        let lengths = self.items.len() ^ self.attributes.len().rotate_left(32) ^ self.slots.len().rotate_left(52);
        mix(mix(0, class.address() as u64), lengths as u64)
    }
}

impl Reader {
    /// Takes a list of two functions and the addresses of the named objects.
    pub(super) fn new(rules: Object) -> Result<Self> {
        let mut reader = Self {
            read: Vec::new(),
            held: Vec::new(),
            safe: 0,
            describe: rules.list_item(0)?.hold(),
            check: rules.list_item(1)?.hold(),
            steps: 0,
            layouts: Map::default(),
            recent: [None; RECENT],
            named: Map::default(),
        };
        reader.name(rules.list_item(2)?)?;
        Ok(reader)
    }

    pub(super) fn is_named(&self, it: Object) -> bool {
        self.named.contains_key(&it.address())
    }

    /// The object is held or in `read`, because this may call the shim.
    #[inline(always)]
    pub(super) fn layout(&mut self, it: Object) -> Result<Layout> {
        let class = it.class();
        let at = mix(0, class.address() as u64) as usize % RECENT;
        match self.recent[at] {
            Some((known, layout)) if known == class => Ok(layout),
            _ => self.describe(class, at),
        }
    }

    /// Appends the items of a container to `read`.
    #[inline(always)]
    pub(super) fn items(&mut self, it: Object, sort: Sort) -> Result {
        match sort {
            Sort::List => (0..it.list_len()).try_for_each(|at| self.read.try_push(it.list_item(at)?)),
            Sort::Tuple => (0..it.tuple_len()).try_for_each(|at| self.read.try_push(it.tuple_item(at)?)),
            Sort::Dict => self.pairs(it),
            Sort::Set | Sort::Frozenset => it.referents(&mut self.read),
            // The collector is shown the keys in their true order.
            Sort::OrderedDict => it.referents(&mut self.read).and_then(|()| self.pairs(it)),
            _ => Ok(()),
        }
    }

    /// Appends the rest of an object whose items begin at `start`.
    #[inline(always)]
    pub(super) fn content(&mut self, it: Object, layout: Layout, start: usize) -> Result<Content> {
        let items = start..self.read.len();
        let mut attributes = items.end..items.end;
        if layout.has_attributes {
            let own = it.attributes()?;
            if own.references() == 1 && own.class() == layout.names.list_item(1)? {
                self.pairs(own)?;
                attributes.end = self.read.len();
            } else {
                self.pair([layout.names.list_item(0)?, own])?;
            }
        }
        for at in 2..if layout.is_derived { layout.names.list_len() } else { 0 } {
            let name = layout.names.list_item(at)?;
            if let Some(value) = it.slot(name)? {
                self.pair([name, value])?;
            }
        }
        let slots = attributes.end..self.read.len();
        Ok(Content { items, attributes, slots })
    }

    /// Drops the end of `read`. This may call the shim.
    #[inline(always)]
    pub(super) fn done(&mut self, start: usize) -> Result {
        self.steps += self.read.len() - start + 1;
        self.read.truncate(start);
        self.safe = self.safe.min(start);
        if self.steps >= STRIDE {
            self.steps = 0;
            self.call(self.check.get(), self.check.get())?;
        }
        Ok(())
    }

    /// Other threads may run meanwhile, and change any container.
    pub(super) fn call(&mut self, function: Object, argument: Object) -> Result<Owned> {
        self.read[self.safe..].iter().try_for_each(|it| self.held.try_push(it.hold()))?;
        self.safe = self.read.len();
        function.call(argument)
    }

    /// Drops what an error has left in `read`, which nothing holds.
    pub(super) fn reset(&mut self) {
        self.read.clear();
        self.safe = 0;
    }

    pub(super) fn pair(&mut self, [key, value]: [Object; 2]) -> Result {
        self.read.try_push(key)?;
        self.read.try_push(value)
    }

    #[inline(always)]
    fn pairs(&mut self, it: Object) -> Result {
        let mut at = 0;
        while let Some(pair) = it.next_pair(&mut at) {
            self.pair(pair)?;
        }
        Ok(())
    }

    #[cold]
    fn describe(&mut self, class: Object, at: usize) -> Result<Layout> {
        if !self.layouts.contains_key(&class.address()) {
            self.held.try_push(class.hold())?;
            let answer = self.call(self.describe.get(), class)?;
            let number = |at| answer.get().tuple_item(at)?.integer().ok_or(Stop::Refused);
            let layout = Layout {
                sort: *Sort::ALL.get(number(0)? as usize).ok_or(Stop::Refused)?,
                is_derived: number(1)? != 0,
                has_own_hash: number(2)? != 0,
                has_attributes: number(3)? != 0,
                names: answer.get().tuple_item(4)?,
            };
            self.name(answer.get().tuple_item(5)?)?;
            self.held.try_push(answer)?;
            self.layouts.try_push((class.address(), layout))?;
        }
        Ok(self.recent[at].insert((class, self.layouts[&class.address()])).1)
    }

    fn name(&mut self, addresses: Object) -> Result {
        integers(addresses).try_for_each(|address| self.named.try_push((address as usize, ())))
    }
}

/// The items of a list of `int`.
pub(super) fn integers(list: Object) -> impl Iterator<Item = i64> {
    (0..list.list_len()).filter_map(move |at| list.list_item(at).ok()?.integer())
}
