//! One pass over the plain objects that some variables lead to.
//!
//! A *node* is a container, an instance or a long text. Nodes refer to each other by number, so sharing and cycles cost nothing more.

use std::ops::Range;

use super::encode::Sections;
use super::memory::{Map, Push, mix};
use super::numbers::{Numbers, split};
use super::pieces::Piece;
use super::reader::{Content, DESCRIPTION, Description, Layout, Reader, Sort};
use super::recall::Recall;
use super::sys::{Object, Owned, prefetch};
use super::{Result, Stop, arrays, atoms};

/// Texts of these sizes are nodes. A shorter one is copied, and the shim sends a longer one from where it lies.
const LONG_TEXT: Range<usize> = atoms::LONG_TEXT..1 << 20;

/// A container with so many items has pieces.
const LONG: usize = 8192;

/// So many items of a long container are fetched from memory side by side.
pub(super) const BATCH: usize = 64;

/// Nodes up to this depth are visited at once, so that a record and its parts get neighbouring numbers.
const DEPTH: usize = 6;

/// Tuples may be nested so deeply, which bounds the recursion.
pub(super) const RANKS: u8 = 32;

/// The bit of [`Block::marks`] for an object whose hash needs its content. A loader has not filled it when it makes frozen sets.
const NO_KEY: u8 = 0x80;

/// Such a key may lead to so many objects.
const KEY_ITEMS: usize = 256;

/// A scan gives up at so many keys that a loader could not hash. This is `MANY` in the shim.
const LATE_KEYS: usize = 1000;

/// The bit of [`Block::marks`] for a node that is met and not visited yet.
const WAITS: u8 = 0x40;

/// A node whose number is further than this from the last one probably lies elsewhere in memory.
const NEAR: u32 = 256;

/// Memory is fetched so many nodes before it is read.
pub(super) const SOON: usize = 8;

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
    pub trusts_witnesses: bool,
    pub recall: Recall,
    pub sections: Option<Sections>,
    entries: u32,
    /// The addresses of the keys that a loader could not hash. The next scan can leave them out.
    pub late_keys: Vec<usize>,
    /// New nodes that lie too deep to be visited at once.
    deep: Vec<u32>,
    /// Known nodes that are visited later, in the order of their numbers. The order of a shuffled list would take five times as long.
    far: Vec<u32>,
    /// The description of the node that is visited next.
    description: Option<Description>,
    last: u32,
    depth: usize,
    tuples: u8,
}

/// The nodes of one block that this scan has met. The scan holds those that it has read, because Python runs between its calls.
#[derive(Default)]
pub(super) struct Block {
    pub nodes: Vec<Option<Owned>>,
    /// Zero for a node that was not met. Else one more than the depth of the tuples in it, with [`NO_KEY`].
    pub marks: Vec<u8>,
    pub signature: u64,
    /// The last entry that has led here.
    entry: u32,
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
    pub mark: u8,
    pub weight: u16,
    pub number: u32,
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
    #[inline(always)]
    pub(super) fn hold(&mut self, place: usize, node: Object) -> Result {
        if place >= self.nodes.len() {
            self.nodes.try_reserve(self.marks.len() - self.nodes.len())?;
            self.nodes.resize_with(self.marks.len(), || None);
        }
        self.nodes[place] = Some(node.hold());
        Ok(())
    }

    /// Nodes are made in the order of their ranks.
    pub(super) fn rank(&self, place: usize) -> u8 {
        (self.marks[place] & !NO_KEY) - 1
    }
}

impl Scan {
    pub(super) fn new(numbers: Numbers, reader: Reader) -> Self {
        Self {
            numbers,
            reader,
            blocks: Vec::new(),
            pieces: Vec::new(),
            long: Map::default(),
            found: Found::default(),
            is_closed: false,
            trusts_witnesses: false,
            recall: Recall::default(),
            sections: None,
            entries: 0,
            late_keys: Vec::new(),
            deep: Vec::new(),
            far: Vec::new(),
            description: None,
            last: 0,
            depth: 0,
            tuples: 0,
        }
    }

    /// Visits all that the items of a list lead to. Gives the list's pieces.
    pub(super) fn enter(&mut self, list: Object) -> Result<Range<usize>> {
        self.enter_by(|scan| scan.cut(list.hold(), Sort::List, false))
    }

    /// Visits all that lies below the nodes which `start` meets.
    pub(super) fn enter_by<T>(&mut self, start: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        (self.entries, self.found, self.is_closed) = (self.entries + 1, Found::default(), false);
        let answer = start(self)?;
        while !self.far.is_empty() || !self.recall.is_done() {
            self.read_referents()?;
            self.visit_deep()?;
            let mut far = std::mem::take(&mut self.far);
            far.sort_unstable();
            for (at, number) in far.iter().enumerate() {
                self.prefetch_nodes(|ahead| far.get(at + ahead).copied());
                self.resume(*number, false)?;
                self.visit_deep()?;
            }
        }
        self.late_keys.is_empty().then_some(answer).ok_or(Stop::Refused)
    }

    /// `later` gives the number of the node that is read so many steps from now.
    #[inline(always)]
    pub(super) fn prefetch_nodes(&self, later: impl Fn(usize) -> Option<u32>) {
        if let Some(node) = later(2 * SOON).and_then(|it| self.held(it)) {
            prefetch(node.address());
        }
        if let Some(node) = later(SOON).and_then(|it| self.held(it)) {
            self.reader.prefetch_items(node);
        }
    }

    #[inline(always)]
    pub(super) fn prefetch_numbers(&self, items: Range<usize>) {
        let items = self.reader.read[items].iter();
        items.for_each(|it| self.numbers.prefetch(it.address()));
    }

    /// The number of the node at this address, if this scan has met one.
    pub(super) fn met(&self, address: usize) -> Option<u32> {
        let number = self.numbers.near(address)?;
        (self.mark(number) != 0 && self.numbers.address(number) == address).then_some(number)
    }

    #[inline(always)]
    fn held(&self, number: u32) -> Option<Object> {
        let (block, place) = split(number);
        self.blocks.get(block)?.nodes.get(place)?.as_ref().map(Owned::get)
    }

    #[inline(always)]
    pub(super) fn item(&mut self, it: Object) -> Result<Item> {
        let layout = self.reader.layout(it)?;
        let sort = layout.sort;
        match sort.atom(it) {
            // Not-a-number is found in a container only as the very same object.
            Some(_) if sort == Sort::Float && it.float().is_nan() && self.reader.is_named(it) => self.outside(it),
            Some((signature, size)) if size < LONG_TEXT.start => {
                Ok(Item::new(signature, Form::Atom(sort), size as u16 + 2))
            }
            Some((_, size)) if size >= LONG_TEXT.end => self.outside(it),
            None if sort == Sort::Other => self.outside(it),
            None if !sort.has_content() => Ok(Item::new(Sort::Value.sign(it.address() as u64), Form::Value, 24)),
            None if sort == Sort::Tuple && !layout.is_derived && it.tuple_len() == 0 => {
                Ok(Item::new(sort.sign(0), Form::Atom(sort), 1))
            }
            _ => self.node(it, layout),
        }
    }

    /// Reads a node, without the items that lie in pieces. Gives the start of its signature, too.
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        it: Object,
        layout: Layout,
        number: u32,
        description: Option<&Description>,
    ) -> Result<(Content, u64)> {
        let start = self.reader.read.len();
        if let Some(description) = description {
            self.reader.items(description.call.get(), Sort::Tuple)?;
            if description.has_referents {
                it.referents(&mut self.reader.read)?;
            }
            if let Some(lender) = &description.lender {
                self.reader.read.try_push(lender.get())?;
                self.reader.read[start + 1..].rotate_right(1);
            }
        } else if !self.is_closed && length(it, layout.sort) < LONG
            || self.is_closed && !self.long.contains_key(&(number as usize))
        {
            self.reader.items(it, layout.sort)?;
        }
        let content = self.reader.content(it, layout, start)?;
        let text = if layout.atom.is_some() {
            layout.sign_atom(it)?
        } else if layout.sort.has_content() {
            (layout.sort == Sort::Constant).then(|| (Sort::Value.sign(it.address() as u64), 0))
        } else {
            layout.sort.atom(it)
        };
        let signature = mix(content.sign(it.class()), u64::from(number) ^ text.map_or(0, |it| it.0));
        Ok((content, signature))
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
        match known.filter(|number| self.mark(*number) != 0) {
            Some(number) => self.reference(number),
            None if self.reader.is_named(it) || self.reader.lends_attributes(it, layout)? => self.outside(it),
            None => match self.reader.refine(it, layout) {
                layout if layout.sort == Sort::Described && !self.describes(it, layout)? => self.outside(it),
                layout => self.meet(it, layout, known).and_then(|number| self.reference(number)),
            },
        }
    }

    fn describes(&mut self, it: Object, layout: Layout) -> Result<bool> {
        self.description = self.description(it, layout)?;
        Ok(self.description.is_some())
    }

    #[inline(never)]
    pub(super) fn description(&mut self, it: Object, layout: Layout) -> Result<Option<Description>> {
        if self.trusts_witnesses
            && let Some(witnesses) = self.numbers.witnesses(it)?
        {
            return witnesses.description().map(Some);
        }
        self.reader.description(it, layout)
    }

    #[inline(always)]
    pub(super) fn mark(&self, number: u32) -> u8 {
        let (block, place) = split(number);
        self.blocks
            .get(block)
            .and_then(|it| it.marks.get(place))
            .map_or(0, |it| *it)
    }

    #[inline(always)]
    pub(super) fn reference(&mut self, number: u32) -> Result<Item> {
        let (index, place) = split(number);
        let block = &mut self.blocks[index];
        if std::mem::replace(&mut block.entry, self.entries) != self.entries {
            self.found.blocks.try_push(index)?;
            self.numbers.offer(index);
        }
        Ok(Item {
            mark: block.marks[place],
            number,
            ..Item::new(Sort::Instance.sign(number.into()), Form::Node, 5)
        })
    }

    /// The mark of an item of a tuple, or of a key. Notes a key that a loader could not hash.
    pub(super) fn final_mark(&mut self, it: Object, mut mark: u8, key_of: Option<Sort>) -> Result<u8> {
        if mark & WAITS != 0 && self.reader.layout(it)?.sort.is_frozen() {
            let number = self.numbers.near(it.address()).ok_or(Stop::Refused)?;
            self.resume(number, false)?;
            mark = self.mark(number);
        }
        if let Some(sort) = key_of
            && mark & NO_KEY != 0
            && (sort.is_frozen() || !self.is_filled_early(it, &mut { KEY_ITEMS })?)
        {
            self.late_keys.try_push(it.address())?;
        }
        (self.late_keys.len() < LATE_KEYS)
            .then_some(mark & !WAITS)
            .ok_or(Stop::Refused)
    }

    /// Whether a loader has completed all that this object leads to before it fills dictionaries and sets.
    fn is_filled_early(&mut self, it: Object, budget: &mut usize) -> Result<bool> {
        let (layout, start) = (self.reader.layout(it)?, self.reader.read.len());
        if !layout.sort.has_content() {
            return Ok(true);
        }
        if matches!(
            self.reader.refine(it, layout).sort,
            Sort::Dict | Sort::Set | Sort::Described
        ) {
            return Ok(false);
        }
        self.reader.items(it, layout.sort)?;
        let content = self.reader.content(it, layout, start)?.all();
        *budget = budget.saturating_sub(content.len());
        let mut is_early = *budget > 0;
        for at in content {
            is_early = is_early && self.is_filled_early(self.reader.read[at], budget)?;
        }
        self.reader.done(start).map(|()| is_early)
    }

    pub(super) fn visit_deep(&mut self) -> Result {
        while self.depth < DEPTH
            && let Some(number) = self.deep.pop()
        {
            self.resume(number, true)?;
        }
        Ok(())
    }

    fn resume(&mut self, number: u32, is_new: bool) -> Result {
        let (index, place) = split(number);
        let block = &mut self.blocks[index];
        let Some(node) = block.nodes[place]
            .as_ref()
            .filter(|_| block.marks[place] & WAITS != 0)
            .map(Owned::get)
        else {
            return Ok(());
        };
        block.marks[place] &= !WAITS;
        let layout = self.reader.layout(node)?;
        // A thread may have given it another class.
        if matches!(layout.sort, Sort::Other | Sort::Value | Sort::Described) {
            return Err(Stop::Refused);
        }
        self.last = number;
        prefetch(node.address() + atoms::AHEAD);
        self.visit(node, layout, number, is_new)
    }

    #[inline(always)]
    fn meet(&mut self, it: Object, layout: Layout, known: Option<u32>) -> Result<u32> {
        if self.is_closed {
            return Err(Stop::Refused);
        }
        if let Some(number) = known
            && self.recalls(it, layout, number)?
        {
            return Ok(number);
        }
        if known.is_none() && self.numbers.is_full() {
            // The nodes that wait may lead to a block with room.
            self.follow()?;
        }
        let number = known.map_or_else(|| self.numbers.give(it.address()), Ok)?;
        self.numbers.correct(number, it.address());
        let (index, place) = split(number);
        // The object may be a new one at an old address, and an interrupt may come before its visit.
        self.numbers.notes_mut(index).set_fixed(place, None)?;
        self.block_with(number)?.hold(place, it)?;
        let block = &mut self.blocks[index];
        block.marks[place] = first_mark(layout);
        self.found.nodes += 1;
        // A tuple needs the ranks of its items. No mutable object is visited meanwhile, for it could lead back to the tuple.
        let is_near = known.is_none() || std::mem::replace(&mut self.last, number).abs_diff(number) <= NEAR;
        let has_room = layout.sort.is_frozen() || self.tuples == 0 && self.depth < DEPTH;
        if is_near && has_room || layout.sort == Sort::Described {
            self.visit(it, layout, number, known.is_none())?;
        } else {
            block.marks[place] |= WAITS;
            if known.is_none() {
                // Its block would take thousands more before its true weight is known.
                self.numbers.weigh(number, 64 + 8 * length(it, layout.sort));
            }
            if known.is_none() { &mut self.deep } else { &mut self.far }.try_push(number)?;
        }
        Ok(number)
    }

    #[inline(always)]
    pub(super) fn block_with(&mut self, number: u32) -> Result<&mut Block> {
        let (index, place) = split(number);
        while self.blocks.len() <= index {
            self.blocks.try_push(Block::default())?;
        }
        let block = &mut self.blocks[index];
        if place >= block.marks.len() {
            let given = self.numbers.given(index);
            block.marks.try_reserve(given - block.marks.len())?;
            block.marks.resize(given, 0);
        }
        Ok(block)
    }

    fn visit(&mut self, it: Object, layout: Layout, number: u32, is_new: bool) -> Result {
        let (sort, frozen) = (layout.sort, u8::from(layout.sort.is_frozen()));
        (self.depth, self.tuples) = (self.depth + 1, self.tuples + frozen);
        if self.tuples >= RANKS {
            return Err(Stop::Refused);
        }
        let (index, place) = split(number);
        // A cycle of frozen nodes meets this rank, and is refused.
        self.blocks[index].marks[place] |= frozen * RANKS;
        let mut description = self.description.take();
        let (content, mut signature) = self.read(it, layout, number, description.as_ref())?;
        let is_long = content.items.is_empty() && length(it, sort) > 0;
        let draft = if is_long { None } else { self.draft(it, layout)? };
        if layout.is_derived {
            let class = self.outside(it.class())?;
            draft.map_or(Ok(()), |_| self.note_item(it.class(), class))?;
        }
        let has_text = layout.atom == Some(Sort::Str);
        let (mut weight, mut rank, mut marks) = (16 + if has_text { it.text_len() } else { 0 }, 1, 0);
        let (mut rest, mut fetched) = (content.all(), 0);
        let mut is_fixed = !layout.is_derived && matches!(sort, Sort::Tuple | Sort::Str | Sort::Bytes);
        loop {
            let (signed, count, more) = self.reader.atoms.run(&self.reader.read[rest.clone()], signature);
            (signature, weight) = (signed, weight + more);
            let Some(at) = rest.nth(count) else { break };
            if at >= fetched {
                fetched = rest.end.min(at + BATCH);
                self.prefetch_numbers(at + 1..fetched);
            }
            let item = self.item(self.reader.read[at])?;
            draft.map_or(Ok(()), |_| self.note_item(self.reader.read[at], item))?;
            signature = mix(signature, item.signature);
            weight += usize::from(item.weight);
            // A float that comes this way is not-a-number, which becomes an outside object when a variable takes it.
            is_fixed &= !matches!(item.form, Form::Node | Form::Outside | Form::Atom(Sort::Float));
            if item.mark > 1 {
                let of_pairs = at.checked_sub(content.items.end);
                let is_key =
                    of_pairs.map_or_else(|| is_key(sort, at - content.items.start), |at| is_key(Sort::Dict, at));
                if is_key || sort.is_frozen() {
                    let mark = self.final_mark(self.reader.read[at], item.mark, is_key.then_some(sort))?;
                    (rank, marks) = (rank.max(mark & !NO_KEY), marks | mark);
                }
            }
        }
        if sort == Sort::Array {
            let array = self.reader.arrays.read(it).ok_or(Stop::Refused)?;
            (signature, weight) = (
                mix(signature, array.sign(array.content())),
                weight + array.content().len() + 32,
            );
            // Its bytes take about the time and the memory of so many items.
            self.found.items += 16 + array.content().len() / 32;
        }
        if let Some(description) = &mut description {
            if let Some(witnesses) = description.witnesses.take() {
                self.numbers.keep_witnesses(number, witnesses)?;
            }
            let memory = description.memory.content()?;
            (signature, weight) = (mix(signature, arrays::sign(memory)), weight + memory.len());
            self.found.items += if description.has_referents { 0 } else { DESCRIPTION } + memory.len() / 32;
        }
        if is_new && sort == Sort::Constant {
            weight += self.reader.size(it, layout)?;
        }
        self.found.items += content.all().len();
        self.reader.done(content.items.start)?;
        let block = &mut self.blocks[index];
        if sort.is_frozen() {
            if rank >= RANKS {
                return Err(Stop::Refused);
            }
            if sort == Sort::Described && !layout.has_own_hash {
                marks = 0;
            }
            block.marks[place] = (block.marks[place] | marks) & NO_KEY | (rank + 1);
        }
        let signature = mix(signature, block.rank(place).into());
        block.signature = block.signature.wrapping_add(signature);
        self.note(draft, number, signature)?;
        if is_fixed {
            self.note_fixed(number, signature, content.all().len())?;
        }
        if is_new {
            self.numbers.weigh(number, weight + sort.atom(it).map_or(0, |it| it.1));
        }
        if is_long {
            let pieces = self.cut_or_recall(it, sort, number)?;
            self.long.try_push((number as usize, pieces))?;
        }
        (self.depth, self.tuples) = (self.depth - 1, self.tuples - frozen);
        Ok(())
    }
}

impl Item {
    fn new(signature: u64, form: Form, weight: u16) -> Self {
        Self {
            signature,
            form,
            mark: 0,
            number: u32::MAX,
            weight,
        }
    }
}

pub(super) fn first_mark(layout: Layout) -> u8 {
    if layout.has_own_hash && layout.is_derived {
        NO_KEY | 1
    } else {
        1
    }
}

pub(super) fn is_key(sort: Sort, at: usize) -> bool {
    matches!(sort, Sort::Set | Sort::Frozenset) || sort == Sort::Dict && at.is_multiple_of(2)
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
