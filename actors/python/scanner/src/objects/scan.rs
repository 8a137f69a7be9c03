//! One pass over the plain objects that some variables lead to.
//!
//! A *node* is a container, an instance or a long text. Nodes refer to each other by number, so sharing and cycles cost nothing more.
//! The items of a long container lie in *pieces*, whose borders follow the content: an insertion changes one piece.

use std::hint::black_box;
use std::ops::Range;

use super::memory::{Map, Push, mix};
use super::numbers::{Numbers, split};
use super::reader::{Content, Layout, Reader, Sort};
use super::sys::{Object, Owned};
use super::{Result, Stop};

/// Texts of these sizes are nodes. A shorter one is copied, and the shim sends a longer one from where it lies.
const LONG_TEXT: Range<usize> = 256..1 << 20;

/// A container with so many items has pieces.
const LONG: usize = 8192;

/// A piece has between a half and four times these bytes, or a multiple in a very long container.
const PIECE: usize = 64 << 10;

/// So many items of a long container are fetched from memory side by side.
const BATCH: usize = 64;

/// Nodes up to this depth are visited at once, so that a record and its parts get neighbouring numbers.
const DEPTH: usize = 6;

/// Tuples may be nested so deeply, which bounds the recursion.
pub(super) const RANKS: u8 = 32;

/// The bit of [`Block::marks`] for an object whose hash needs its content. A loader has not filled it when it makes the keys.
const NO_KEY: u8 = 0x80;

pub(super) struct Scan {
    pub numbers: Numbers,
    pub reader: Reader,
    pub blocks: Vec<Block>,
    pub pieces: Vec<Piece>,
    /// The pieces of each long container, by its number.
    pub long: Map<Range<usize>>,
    pub found: Found,
    /// While nodes are encoded, one that the scan has not met is a change by a thread.
    pub is_closed: bool,
    entries: u32,
    waiting: Vec<(Object, u32, bool)>,
    depth: usize,
    tuples: u8,
}

/// The nodes of one block that this scan has met. The scan holds them, because Python runs between its calls.
#[derive(Default)]
pub(super) struct Block {
    pub nodes: Vec<Option<Owned>>,
    /// Zero for a node that was not met. Else one more than the depth of the tuples in it, with [`NO_KEY`].
    marks: Vec<u8>,
    pub signature: u64,
    /// The last entry that has led here.
    entry: u32,
}

pub(super) struct Piece {
    /// The container, or a list of a set's items.
    pub source: Owned,
    pub sort: Sort,
    pub start: isize,
    pub length: usize,
    pub signature: u64,
}

/// All that one entry leads to, up to the nodes of earlier entries.
#[derive(Default)]
pub(super) struct Found {
    pub blocks: Vec<usize>,
    pub outside: Vec<Owned>,
    pub nodes: usize,
    pub items: usize,
    seen: Map<()>,
}

/// A reference from a node.
#[derive(Clone, Copy)]
pub(super) struct Item {
    pub signature: u64,
    pub form: Form,
    mark: u8,
    weight: u16,
}

#[derive(Clone, Copy)]
pub(super) enum Form {
    Atom(Sort),
    Node,
    /// The shim pickles it with the block, and keeps it alive so that its address stands for it.
    Value,
    /// The shim walks and pickles it with the group.
    Outside,
}

impl Block {
    /// Nodes are made in the order of their ranks.
    pub(super) fn rank(&self, place: usize) -> u8 {
        (self.marks[place] & !NO_KEY) - 1
    }
}

impl Scan {
    pub(super) fn new(numbers: Numbers, reader: Reader) -> Self {
        Self {
            numbers, reader, blocks: Vec::new(), pieces: Vec::new(), long: Map::default(), found: Found::default(), is_closed: false,
            entries: 0, waiting: Vec::new(), depth: 0, tuples: 0,
        }
    }

    /// Visits all that the items of a list lead to. Gives the list's pieces.
    pub(super) fn enter(&mut self, list: Object) -> Result<Range<usize>> {
        (self.entries, self.found, self.is_closed) = (self.entries + 1, Found::default(), false);
        self.cut(list.hold(), Sort::List)
    }

    /// The number of the node at this address, if this scan has met one.
    pub(super) fn met(&self, address: usize) -> Option<u32> {
        let number = self.numbers.near(address)?;
        let (block, place) = split(number);
        let node = self.blocks.get(block)?.nodes.get(place)?.as_ref()?;
        (node.get().address() == address).then_some(number)
    }

    #[inline(always)]
    pub(super) fn item(&mut self, it: Object) -> Result<Item> {
        let layout = self.reader.layout(it)?;
        let sort = layout.sort;
        match sort.atom(it) {
            // Not-a-number is found in a container only as the very same object.
            Some(_) if sort == Sort::Float && it.float().is_nan() && self.reader.is_named(it) => self.outside(it),
            Some((signature, size)) if size < LONG_TEXT.start => Ok(Item::new(signature, Form::Atom(sort), size as u16 + 2)),
            Some((_, size)) if size >= LONG_TEXT.end => self.outside(it),
            None if sort == Sort::Other => self.outside(it),
            None if !sort.has_content() => Ok(Item::new(Sort::Value.sign(it.address() as u64), Form::Value, 24)),
            None if sort == Sort::Tuple && !layout.is_derived && it.tuple_len() == 0 => Ok(Item::new(sort.sign(0), Form::Atom(sort), 1)),
            _ => self.node(it, layout),
        }
    }

    /// Reads a node, without the items that lie in pieces. Gives the start of its signature, too.
    #[inline(always)]
    pub(super) fn read(&mut self, it: Object, layout: Layout, number: u32) -> Result<(Content, u64)> {
        let start = self.reader.read.len();
        if !self.is_closed && length(it, layout.sort) < LONG || self.is_closed && !self.long.contains_key(&(number as usize)) {
            self.reader.items(it, layout.sort)?;
        }
        let content = self.reader.content(it, layout, start)?;
        let text = if layout.sort.has_content() { None } else { layout.sort.atom(it) };
        let signature = mix(content.sign(it.class()), u64::from(number) ^ text.map_or(0, |it| it.0));
        Ok((content, signature))
    }

    /// Appends the next item of a long container to the reader's, or its next key and value.
    #[inline(always)]
    pub(super) fn next(&mut self, source: Object, sort: Sort, at: &mut isize) -> Result {
        if sort == Sort::Dict {
            return self.reader.pair(source.next_pair(at).ok_or(Stop::Refused)?);
        }
        *at += 1;
        self.reader.read.try_push(source.list_item(*at as usize - 1)?)
    }

    fn outside(&mut self, it: Object) -> Result<Item> {
        if !self.is_closed && !self.found.seen.contains_key(&it.address()) {
            self.found.outside.try_push(it.hold())?;
            self.found.seen.try_push((it.address(), ()))?;
        }
        Ok(Item::new(Sort::Other.sign(it.address() as u64), Form::Outside, 3))
    }

    #[inline(always)]
    fn node(&mut self, it: Object, layout: Layout) -> Result<Item> {
        let known = self.numbers.near(it.address());
        let is_met = |(block, place)| self.blocks.get(block).and_then(|it: &Block| it.marks.get(place)).is_some_and(|it: &u8| *it != 0);
        let number = match known {
            Some(number) if is_met(split(number)) => number,
            _ if self.reader.is_named(it) => return self.outside(it),
            _ => self.meet(it, layout, known)?,
        };
        let (index, place) = split(number);
        let block = &mut self.blocks[index];
        if std::mem::replace(&mut block.entry, self.entries) != self.entries {
            self.found.blocks.try_push(index)?;
            self.numbers.offer(index);
        }
        Ok(Item { mark: block.marks[place], ..Item::new(Sort::Instance.sign(number.into()), Form::Node, 5) })
    }

    fn meet(&mut self, it: Object, layout: Layout, known: Option<u32>) -> Result<u32> {
        if self.is_closed {
            return Err(Stop::Refused);
        }
        let number = known.map_or_else(|| self.numbers.give(it.address()), Ok)?;
        let (index, place) = split(number);
        (self.blocks.len()..=index).try_for_each(|_| self.blocks.try_push(Block::default()))?;
        let block = &mut self.blocks[index];
        if place >= block.marks.len() {
            let given = self.numbers.given(index);
            block.nodes.try_reserve(given - block.nodes.len())?;
            block.marks.try_reserve(given - block.marks.len())?;
            block.nodes.resize_with(given, || None);
            block.marks.resize(given, 0);
        }
        block.nodes[place] = Some(it.hold());
        block.marks[place] = if layout.has_own_hash { NO_KEY | 1 } else { 1 };
        self.found.nodes += 1;
        // A tuple needs the ranks of its items. No mutable object is visited meanwhile, for it could lead back to the tuple.
        if layout.sort.is_frozen() || self.tuples == 0 && self.depth < DEPTH {
            self.visit(it, layout, number, known.is_none())?;
        } else {
            self.waiting.try_push((it, number, known.is_none()))?;
        }
        Ok(number)
    }

    fn visit(&mut self, it: Object, layout: Layout, number: u32, is_new: bool) -> Result {
        let (sort, frozen) = (layout.sort, u8::from(layout.sort.is_frozen()));
        (self.depth, self.tuples) = (self.depth + 1, self.tuples + frozen);
        if self.tuples >= RANKS {
            return Err(Stop::Refused);
        }
        let (content, mut signature) = self.read(it, layout, number)?;
        let is_long = content.items.is_empty() && length(it, sort) > 0;
        if layout.is_derived {
            self.outside(it.class())?;
        }
        let (mut weight, mut rank, mut marks) = (16, 1, 0);
        for at in content.all() {
            let item = self.item(self.reader.read[at])?;
            signature = mix(signature, item.signature);
            (weight, rank, marks) = (weight + usize::from(item.weight), rank.max(item.mark & !NO_KEY), marks | item.mark);
            match at.checked_sub(content.items.end) {
                None => item.check_key(sort, at - content.items.start)?,
                Some(at) => item.check_key(Sort::Dict, at)?,
            }
        }
        self.found.items += content.all().len();
        self.reader.done(content.items.start)?;
        let (index, place) = split(number);
        let block = &mut self.blocks[index];
        if sort.is_frozen() {
            if rank >= RANKS {
                return Err(Stop::Refused);
            }
            block.marks[place] = (block.marks[place] | marks) & NO_KEY | (rank + 1);
        }
        block.signature = block.signature.wrapping_add(mix(signature, block.rank(place).into()));
        if is_new {
            self.numbers.weigh(number, weight + sort.atom(it).map_or(0, |it| it.1));
        }
        if is_long {
            let pieces = self.cut(listed(it, sort)?, sort)?;
            self.long.try_push((number as usize, pieces))?;
        }
        (self.depth, self.tuples) = (self.depth - 1, self.tuples - frozen);
        Ok(())
    }

    #[inline(never)]
    fn cut(&mut self, source: Owned, sort: Sort) -> Result<Range<usize>> {
        let (it, width) = (source.get(), if sort == Sort::Dict { 2 } else { 1 });
        let count = || if sort == Sort::Dict { it.dict_len() } else { it.list_len() };
        let total = count();
        let mean = PIECE << ((total >> 17).max(1).ilog2() & !1).min(4);
        let begin = |start| Piece { source: it.hold(), sort, start, length: 0, signature: sort.sign(0) };
        let (mut pieces, mut piece, mut at, mut weight, mut rolling) = (Vec::new(), begin(0), 0, 0, 0_u64);
        for first in (0..total).step_by(BATCH) {
            let (start, mut ends) = (self.reader.read.len(), [0; BATCH]);
            let ends = &mut ends[..BATCH.min(total - first)];
            for end in &mut *ends {
                self.next(it, sort, &mut at)?;
                *end = at;
            }
            black_box(self.reader.read[start..].iter().fold(0, |all, it| all ^ it.references()));
            for (index, end) in ends.iter().enumerate() {
                let before = weight;
                for part in 0..width {
                    let item = self.item(self.reader.read[start + index * width + part])?;
                    item.check_key(sort, part)?;
                    piece.signature = mix(piece.signature, item.signature);
                    weight += usize::from(item.weight);
                    // Addresses would move the borders in another process.
                    if matches!(item.form, Form::Atom(_) | Form::Node) {
                        rolling = (rolling << 2).wrapping_add(item.signature);
                    }
                }
                piece.length += 1;
                if weight >= 4 * mean || weight >= mean / 2 && (mix(0, rolling) as usize & (mean - 1)) < weight - before {
                    pieces.try_push(std::mem::replace(&mut piece, begin(*end)))?;
                    weight = 0;
                }
            }
            self.reader.done(start)?;
            while self.depth < DEPTH && let Some((node, number, is_new)) = self.waiting.pop() {
                let layout = self.reader.layout(node)?;
                if !layout.sort.has_content() && layout.sort.atom(node).is_none() {
                    return Err(Stop::Refused);
                }
                self.visit(node, layout, number, is_new)?;
            }
        }
        // A thread that only appends leaves the items as they were when this began.
        if count() < total {
            return Err(Stop::Refused);
        }
        pieces.try_push(piece)?;
        self.found.items += total * width;
        self.pieces.try_reserve(pieces.len())?;
        let first = self.pieces.len();
        self.pieces.append(&mut pieces);
        Ok(first..self.pieces.len())
    }
}

impl Item {
    fn new(signature: u64, form: Form, weight: u16) -> Self {
        Self { signature, form, mark: 0, weight }
    }

    /// Refuses the item at this place of a container if it is a key there, and a loader cannot hash it.
    #[inline(always)]
    fn check_key(self, sort: Sort, at: usize) -> Result {
        let is_key = || matches!(sort, Sort::Set | Sort::Frozenset) || sort == Sort::Dict && at.is_multiple_of(2);
        if self.mark & NO_KEY != 0 && is_key() { Err(Stop::Refused) } else { Ok(()) }
    }
}

/// The length of a container that a loader can fill in several steps; zero for any other object.
fn length(it: Object, sort: Sort) -> usize {
    match sort {
        Sort::List => it.list_len(),
        Sort::Dict => it.dict_len(),
        Sort::Set => it.set_len(),
        _ => 0,
    }
}

/// A set has no positions in the stable ABI, so its items are copied into a list.
fn listed(it: Object, sort: Sort) -> Result<Owned> {
    if sort != Sort::Set {
        return Ok(it.hold());
    }
    let mut items = Vec::new();
    it.referents(&mut items)?;
    Owned::list(items.iter().map(|item| Ok(item.hold())))
}
