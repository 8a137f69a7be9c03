//! Reads the content of objects. The shim says once for each class how its instances are laid out.

use std::ops::Range;

use super::arrays::Arrays;
use super::atoms::Atoms;
use super::inline::Inline;
use super::memory::{Map, Push, mix};
use super::sys::{Object, Owned, next_thread, prefetch};
use super::witnesses::Witnesses;
use super::{Result, Stop};

/// The shim may end a scan after so many items, which take about a millisecond.
const STRIDE: usize = 1 << 16;

/// A description takes about the time and the memory of so many items.
pub(super) const DESCRIPTION: usize = 128;

const RECENT: usize = 64;

/// The builtin class that gives an object its content. `Sort` in the shim's `layouts.py` has the same order.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Sort {
    /// Only the shim can read it.
    #[default]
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
    /// Its slots are `base` and `dtype`.
    Array,
    /// The class's function in the shim gives a [`Description`]. It does so for some arrays too.
    Described,
    /// As `Value`, and it keeps its identity. The class's function in the shim gives its size.
    Constant,
}

/// A layout fits one register.
#[derive(Clone, Copy, Default)]
#[repr(align(8))]
pub(super) struct Layout {
    pub sort: Sort,
    /// The class is not the builtin one itself.
    pub is_derived: bool,
    /// Code of the class computes its hash. That of a described object needs only the hashes of its arguments.
    pub has_own_hash: bool,
    has_attributes: bool,
    /// Pickle's opcodes would run code of the class, so the loader makes and fills the object.
    pub is_raw: bool,
    /// The class is derived from `str`, `int` or `float`.
    pub atom: Option<Sort>,
    /// The place in [`Reader::names`] of a list of `"__dict__"`, the class `dict` and the names of its slots.
    /// The first item is empty where no loader can set the `__dict__`.
    names: u16,
}

/// A small object of compiled code that shares its memory with no other one.
pub(super) struct Description {
    pub memory: Owned,
    /// A tuple of the function that makes the object, and of its arguments after the memory.
    pub call: Owned,
    /// The first argument after the memory, which a lasting call must not keep alive.
    pub lender: Option<Owned>,
    /// The last arguments are the objects that the garbage collector sees in it.
    pub has_referents: bool,
    /// These come with a new description.
    pub witnesses: Option<Witnesses>,
}

/// The places of an object's content in [`Reader::read`]. Keys or names take turns with their values.
pub(super) struct Content {
    pub items: Range<usize>,
    pub attributes: Range<usize>,
    /// A `__dict__` that something else holds too counts as a slot.
    pub slots: Range<usize>,
}

#[derive(Clone, Copy)]
pub(super) enum Table {
    /// A list or a dictionary, and whether it is a dictionary.
    Of(Object, bool),
    Inline(Inline),
    Set(Object),
}

pub(super) struct Reader {
    /// The content of the objects at hand, innermost last. The reader holds it before it calls the shim.
    pub read: Vec<Object>,
    pub atoms: Atoms,
    pub arrays: Arrays,
    /// The newest thread state, while the scan relies on notes.
    pub last_thread: Option<u64>,
    held: Vec<Owned>,
    names: Vec<Owned>,
    /// The function of each class, in the order of `names`.
    functions: Vec<Option<Owned>>,
    /// The name and the offset of each slot, in the same order. A slot with the offset zero is asked for by its name.
    slots: Vec<Vec<(Object, usize)>>,
    /// So many of `read` are held.
    safe: usize,
    describe: Owned,
    check: Owned,
    steps: usize,
    layouts: Map<Layout>,
    recent: [(usize, Layout); RECENT],
    /// The addresses of the objects that every process has of its own.
    named: Map<()>,
    /// The classes `list` and `dict`.
    tables: [Option<Object>; 2],
}

impl Sort {
    const ALL: [Self; 18] = [
        Self::Other,
        Self::Value,
        Self::None,
        Self::Bool,
        Self::Int,
        Self::Float,
        Self::Str,
        Self::Bytes,
        Self::Instance,
        Self::List,
        Self::Dict,
        Self::Set,
        Self::Tuple,
        Self::Frozenset,
        Self::OrderedDict,
        Self::Array,
        Self::Described,
        Self::Constant,
    ];

    pub(super) fn has_content(self) -> bool {
        self as u8 >= Self::Instance as u8
    }

    /// Whether a loader needs the content in order to make the object.
    pub(super) fn is_frozen(self) -> bool {
        matches!(
            self,
            Self::Tuple | Self::Frozenset | Self::Array | Self::Described | Self::Constant
        )
    }

    /// The signature of a number, a text or a constant, and about its size. It comes from the value, since addresses are used again.
    #[inline(always)]
    pub(super) fn atom(self, it: Object) -> Option<(u64, usize)> {
        let (value, size) = match self {
            Self::Str => (it.hash(), it.text_len()),
            Self::Int | Self::Bool => (it.integer()? as u64, 2),
            Self::Float => return Some(Self::float(it.float())),
            Self::Bytes => (it.hash(), it.bytes_len()),
            Self::None => (0, 0),
            _ => return None,
        };
        Some((self.sign(value) ^ size as u64, size))
    }

    pub(super) fn float(value: f64) -> (u64, usize) {
        (Self::Float.sign(value.to_bits()), 7)
    }

    pub(super) fn sign(self, value: u64) -> u64 {
        mix((self as u64).wrapping_mul(0xd6e8_feb8_6659_fd93), value)
    }
}

impl Layout {
    /// The signature of the text or the number in an instance, and about its size. The class may have a hash of its own.
    #[inline(always)]
    pub(super) fn sign_atom(self, it: Object) -> Result<Option<(u64, usize)>> {
        Ok(match self.atom {
            Some(Sort::Str) => Sort::Bytes.atom(it.utf8()?.get()),
            sort => sort.and_then(|sort| sort.atom(it)),
        })
    }
}

impl Table {
    #[inline(always)]
    pub(super) fn outline(self) -> [usize; 3] {
        match self {
            Self::Of(it, is_dict) => it.outline(is_dict),
            Self::Inline(it) => it.outline(),
            Self::Set(it) => it.set_table().0,
        }
    }

    #[inline(always)]
    pub(super) fn memory(self) -> Range<usize> {
        match self {
            Self::Of(it, is_dict) => it.table(is_dict),
            Self::Inline(it) => it.table(),
            Self::Set(it) => it.set_table().1,
        }
    }

    /// Keys count too.
    #[inline(always)]
    pub(super) fn items(self) -> usize {
        self.outline()[0] << u8::from(!matches!(self, Self::Of(_, false)))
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
    /// Takes a list of two functions, the addresses of the named objects, and `None`.
    pub(super) fn new(rules: Object) -> Result<Self> {
        let mut reader = Self {
            read: Vec::new(),
            atoms: Atoms::default(),
            arrays: Arrays::default(),
            last_thread: None,
            held: Vec::new(),
            names: Vec::new(),
            functions: Vec::new(),
            slots: Vec::new(),
            safe: 0,
            describe: rules.list_item(0)?.hold(),
            check: rules.list_item(1)?.hold(),
            steps: 0,
            layouts: Map::default(),
            recent: [Default::default(); RECENT],
            named: Map::default(),
            tables: [None; 2],
        };
        reader.name(rules.list_item(2)?)?;
        reader.layout(rules.list_item(3)?)?;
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
        if self.recent[at].0 != class.address() {
            self.describe(class, at)?;
        }
        Ok(self.recent[at].1)
    }

    #[inline(always)]
    pub(super) fn prefetch_items(&self, it: Object) {
        if let Some(at) = self.tables.iter().position(|class| *class == Some(it.class())) {
            it.prefetch_items(at == 1);
        }
    }

    /// Appends the items of a container to `read`.
    #[inline(always)]
    pub(super) fn items(&mut self, it: Object, sort: Sort) -> Result {
        match sort {
            Sort::List => self.extend(it, 0..it.list_len(), |it, at| {
                it.list_item(at).inspect(|item| prefetch(item.address()))
            }),
            Sort::Tuple => self.extend(it, 0..it.tuple_len(), Object::tuple_item),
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
        if !layout.is_derived {
            return Ok(Content {
                slots: attributes.clone(),
                items,
                attributes,
            });
        }
        let names = self.names[layout.names as usize].get();
        if layout.has_attributes
            && let Some(inline) = Inline::of(it)
        {
            for (place, pair) in self
                .room(it, 2 * inline.len())?
                .as_chunks_mut()
                .0
                .iter_mut()
                .zip(inline.pairs())
            {
                *place = pair?;
                prefetch(place[1].address());
            }
            attributes.end = self.read.len();
        } else if layout.has_attributes {
            let own = it.attributes()?;
            if own.references() == 1 && own.class() == names.list_item(1)? {
                self.pairs(own)?;
                attributes.end = self.read.len();
            } else if names.list_item(0)?.text_len() == 0 {
                return Err(Stop::Refused);
            } else {
                self.pair([names.list_item(0)?, own])?;
            }
        }
        for at in 0..self.slots[layout.names as usize].len() {
            let (name, offset) = self.slots[layout.names as usize][at];
            let value = if offset == 0 {
                it.slot(name)?
            } else {
                it.slot_at(offset)
            };
            if let Some(value) = value {
                prefetch(value.address());
                self.pair([name, value])?;
            }
        }
        let slots = attributes.end..self.read.len();
        Ok(Content {
            items,
            attributes,
            slots,
        })
    }

    /// Whether something else holds a `__dict__` that no loader can set, as the output of `vars` does.
    #[inline(always)]
    pub(super) fn lends_attributes(&self, it: Object, layout: Layout) -> Result<bool> {
        Ok(layout.has_attributes
            && self.names[layout.names as usize].get().list_item(0)?.text_len() == 0
            && it.attributes()?.references() > 1)
    }

    /// The one table that has all the content of an object.
    #[inline(always)]
    pub(super) fn container(&self, it: Object, layout: Layout) -> Result<Option<Table>> {
        if !layout.is_derived {
            return Ok(
                matches!(layout.sort, Sort::List | Sort::Dict).then_some(Table::Of(it, layout.sort == Sort::Dict))
            );
        }
        if layout.sort != Sort::Instance || !layout.has_attributes || layout.atom.is_some() {
            return Ok(None);
        }
        let names = self.names[layout.names as usize].get();
        if let Some(inline) = Inline::of(it) {
            return Ok((names.list_len() == 2).then_some(Table::Inline(inline)));
        }
        let own = it.attributes()?;
        let is_all = names.list_len() == 2 && own.references() == 1 && own.class() == names.list_item(1)?;
        Ok(is_all.then_some(Table::Of(own, true)))
    }

    /// The `function` of the shim's layout.
    pub(super) fn function(&self, layout: Layout) -> Option<Object> {
        self.functions[layout.names as usize].as_ref().map(Owned::get)
    }

    /// None for an object that only the shim can copy, which counts as named from then on. This calls the shim.
    #[inline(never)]
    pub(super) fn description(&mut self, it: Object, layout: Layout) -> Result<Option<Description>> {
        let (answer, has_referents) = match self.function(layout) {
            // A tuple in place of the function is the answer for all instances.
            Some(answer) if self.layout(answer)?.sort == Sort::Tuple => (Some(answer.hold()), true),
            _ => (self.ask(it, layout)?, false),
        };
        let Some(answer) = answer.filter(|it| it.get().tuple_len() > 0) else {
            self.held.try_push(it.hold())?;
            return self.named.try_push((it.address(), ())).map(|()| None);
        };
        if answer.get().tuple_len() > 2 {
            let witnesses = Witnesses::new(it, answer.get())?;
            let mut description = witnesses.description()?;
            description.witnesses = Some(witnesses);
            return Ok(Some(description));
        }
        Ok(Some(Description {
            memory: answer.get().tuple_item(0)?.hold(),
            call: answer.get().tuple_item(1)?.hold(),
            lender: None,
            has_referents,
            witnesses: None,
        }))
    }

    /// The bytes of a constant. This calls the shim.
    #[inline(never)]
    pub(super) fn size(&mut self, it: Object, layout: Layout) -> Result<usize> {
        Ok(self.ask(it, layout)?.and_then(|it| it.get().integer()).unwrap_or(0) as usize)
    }

    fn ask(&mut self, it: Object, layout: Layout) -> Result<Option<Owned>> {
        self.steps += DESCRIPTION;
        self.function(layout)
            .map(|function| self.call(function, it))
            .transpose()
    }

    /// The layout of this very object.
    #[inline(always)]
    pub(super) fn refine(&mut self, it: Object, layout: Layout) -> Layout {
        let is_too_large = layout.atom == Some(Sort::Int) && it.integer().is_none();
        if !is_too_large && (layout.sort != Sort::Array || self.arrays.read(it).is_some()) {
            return layout;
        }
        Layout {
            sort: Sort::Described,
            is_derived: false,
            ..layout
        }
    }

    /// Drops the end of `read`. This may call the shim.
    #[inline(always)]
    pub(super) fn done(&mut self, start: usize) -> Result {
        self.steps += self.read.len() - start + 1;
        self.read.truncate(start);
        self.safe = self.safe.min(start);
        if self.steps >= STRIDE {
            self.steps = 0;
            self.atoms.grow()?;
            self.call(self.check.get(), self.check.get())?;
        }
        Ok(())
    }

    /// Other threads may run meanwhile, and change any container.
    pub(super) fn call(&mut self, function: Object, argument: Object) -> Result<Owned> {
        self.read[self.safe..]
            .iter()
            .try_for_each(|it| self.held.try_push(it.hold()))?;
        self.safe = self.read.len();
        let answer = function.call(argument)?;
        self.is_alone()?.then_some(answer).ok_or(Stop::Refused)
    }

    /// False for good once a new thread may have run, which could have freed a recalled node.
    pub(super) fn is_alone(&mut self) -> Result<bool> {
        let Some(last) = &mut self.last_thread else {
            return Ok(true);
        };
        *last += 1;
        Ok(next_thread()? == *last)
    }

    /// Drops what an error has left in `read`, which nothing holds.
    pub(super) fn reset(&mut self) {
        self.read.clear();
        self.safe = 0;
    }

    fn pair(&mut self, pair: [Object; 2]) -> Result {
        self.room(pair[0], 2)?.copy_from_slice(&pair);
        Ok(())
    }

    /// Appends the next items of a long list, or the next keys and values. Each of `ends` gets the position after one.
    #[inline(always)]
    pub(super) fn batch(&mut self, it: Object, sort: Sort, mut at: isize, ends: &mut [isize]) -> Result {
        if sort != Sort::Dict {
            ends.iter_mut().zip(at + 1..).for_each(|(end, at)| *end = at);
            return self.extend(it, at as usize..at as usize + ends.len(), Object::list_item);
        }
        for (pair, end) in self.room(it, 2 * ends.len())?.as_chunks_mut().0.iter_mut().zip(ends) {
            it.next_pair(&mut at, pair)?;
            *end = at;
        }
        Ok(())
    }

    #[inline(always)]
    fn extend(&mut self, it: Object, places: Range<usize>, item: impl Fn(Object, usize) -> Result<Object>) -> Result {
        for (place, at) in self.room(it, places.len())?.iter_mut().zip(places) {
            *place = item(it, at)?;
        }
        Ok(())
    }

    #[inline(always)]
    fn room(&mut self, filler: Object, count: usize) -> Result<&mut [Object]> {
        let start = self.read.len();
        if self.read.capacity() - start < count {
            self.read.try_reserve(count)?;
        }
        self.read.resize(start + count, filler);
        Ok(&mut self.read[start..])
    }

    #[inline(always)]
    fn pairs(&mut self, it: Object) -> Result {
        let mut at = 0;
        self.room(it, 2 * it.dict_len())?
            .as_chunks_mut()
            .0
            .iter_mut()
            .try_for_each(|pair| {
                it.next_pair(&mut at, pair)
                    .map(|()| pair.iter().for_each(|it| prefetch(it.address())))
            })
    }

    #[cold]
    fn describe(&mut self, class: Object, at: usize) -> Result {
        if !self.layouts.contains_key(&class.address()) {
            self.held.try_push(class.hold())?;
            let answer = self.call(self.describe.get(), class)?;
            let number = |at| answer.get().tuple_item(at)?.integer().ok_or(Stop::Refused);
            let layout = Layout {
                sort: *Sort::ALL.get(number(0)? as usize).ok_or(Stop::Refused)?,
                is_derived: number(1)? != 0,
                has_own_hash: number(2)? != 0,
                has_attributes: number(3)? != 0,
                is_raw: number(4)? != 0,
                atom: Sort::ALL
                    .get(number(7)? as usize)
                    .copied()
                    .filter(|it| *it != Sort::Other),
                names: self.names.len().try_into().map_err(|_| Stop::Refused)?,
            };
            self.name(answer.get().tuple_item(6)?)?;
            let (names, mut slots) = (answer.get().tuple_item(5)?, Vec::new());
            for (offset, at) in integers(answer.get().tuple_item(8)?).zip(2..) {
                slots.try_push((names.list_item(at)?, offset as usize))?;
            }
            self.names.try_push(names.hold())?;
            self.slots.try_push(slots)?;
            let function = (answer.get().tuple_len() > 9).then(|| answer.get().tuple_item(9));
            self.functions.try_push(function.transpose()?.map(Object::hold))?;
            if matches!(layout.sort, Sort::List | Sort::Dict) && !layout.is_derived {
                self.tables[usize::from(layout.sort == Sort::Dict)] = Some(class);
            }
            self.atoms.learn(class, layout.sort)?;
            self.layouts.try_push((class.address(), layout))?;
        }
        self.recent[at] = (class.address(), self.layouts[&class.address()]);
        Ok(())
    }

    fn name(&mut self, addresses: Object) -> Result {
        integers(addresses).try_for_each(|address| self.named.try_push((address as usize, ())))
    }
}

/// The items of a list of `int`.
pub(super) fn integers(list: Object) -> impl Iterator<Item = i64> {
    (0..list.list_len()).filter_map(move |at| list.list_item(at).ok()?.integer())
}
