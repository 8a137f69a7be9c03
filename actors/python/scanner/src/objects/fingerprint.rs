//! One signature for a graph of objects of any classes.
//!
//! Objects count by the order in which they are met, not by their addresses. So the shim can answer for an object of compiled code with
//! new objects that describe it.

use super::arrays::sign;
use super::memory::{Addresses, Map, Push, mix};
use super::numbers::Numbers;
use super::reader::{Reader, Sort};
use super::scan::SOON;
use super::sys::{Object, Owned, prefetch, with_memory};
use super::{Result, Stop};

/// A dictionary has the address of its table so many bytes after its own.
const TABLE_AT: usize = 32;

pub(super) struct Fingerprint<'a> {
    reader: Reader,
    numbers: &'a Numbers,
    /// The reference counts of mutable objects are part of the signature.
    pub counts: bool,
    /// The numbers of nodes are part of it too. A description at the address of a dead node then changes it needlessly.
    pub has_nodes: bool,
    /// This list gets the signature so far before each call of the shim, which may then stop early.
    pub trail: Option<Owned>,
    /// The list gets the named objects at these addresses, as they are met.
    pub ends: Option<(Map<()>, Owned)>,
    signature: u64,
    met: Vec<Owned>,
    places: Addresses,
    /// The places of the objects that only the shim can read, which may be too small for `places`.
    hidden: Map<u32>,
    unread: Owned,
    waiting: Vec<Object>,
}

impl<'a> Fingerprint<'a> {
    pub(super) fn new(numbers: &'a Numbers, reader: Reader) -> Result<Self> {
        Ok(Self {
            reader,
            numbers,
            counts: false,
            has_nodes: true,
            trail: None,
            ends: None,
            signature: 0,
            met: Vec::new(),
            places: Addresses::default(),
            hidden: Map::default(),
            unread: Owned::list([])?,
            waiting: Vec::new(),
        })
    }

    /// `explain` takes a list of hidden objects and gives their descriptions. The objects at the addresses `tokens` and the nodes of
    /// scans count with their identities too: an equal object in their place may belong to another variable.
    pub(super) fn of(&mut self, mut root: Owned, explain: Object, tokens: impl Iterator<Item = i64>) -> Result<u64> {
        loop {
            self.waiting.try_push(root.get())?;
            while let Some(it) = self.waiting.pop() {
                self.visit(it)?;
            }
            let unread = std::mem::replace(&mut self.unread, Owned::list([])?);
            if unread.get().list_len() == 0 {
                break;
            }
            if let Some(trail) = &self.trail {
                trail.append(Owned::integer(self.signature as i64)?.get())?;
            }
            root = self.reader.call(explain, unread.get())?;
        }
        Ok(tokens.fold(self.signature, |all, token| {
            mix(all, self.place(token as usize).map_or(u64::MAX, u64::from))
        }))
    }

    /// The place of the object at this address in the order in which all were met.
    pub(super) fn place(&self, address: usize) -> Option<u32> {
        let place = self.hidden.get(&address).copied().or_else(|| self.places.get(address));
        place.filter(|it| self.met[*it as usize].get().address() == address)
    }

    fn visit(&mut self, it: Object) -> Result {
        let layout = self.reader.layout(it)?;
        self.reader.items(it, layout.sort)?;
        let content = self.reader.content(it, layout, 0)?;
        self.signature = mix(self.signature, content.sign(it.class()));
        if let Some((signature, _)) = layout.sign_atom(it)? {
            self.signature = mix(self.signature, signature);
        }
        if layout.sort == Sort::Array {
            let array = self.reader.arrays.read(it).ok_or(Stop::Refused)?;
            self.signature = mix(self.signature, array.sign(array.content()));
        }
        let unsigned = self.reader.function(layout).filter(|_| layout.sort == Sort::Instance);
        if let Some(name) = unsigned.and_then(|it| Sort::Str.atom(it)) {
            let Reader { read, atoms, .. } = &mut self.reader;
            if let Some(at) = content
                .attributes
                .clone()
                .step_by(2)
                .find(|at| atoms.sign(read[*at]) == Some(name))
            {
                read[at + 1] = read[at];
            }
        }
        let mut rest = content.all();
        loop {
            let count;
            (self.signature, count, _) = self.reader.atoms.run(&self.reader.read[rest.clone()], self.signature);
            let Some(at) = rest.nth(count) else { break };
            let item = self.item(self.reader.read[at])?;
            self.signature = mix(self.signature, item);
        }
        self.reader.done(0)
    }

    /// The shim's `compat/values.py` has checked these fields of a date or a number.
    fn value(&mut self, it: Object, fields: Object) -> Result<u64> {
        let field = |at| {
            fields
                .tuple_item(at)?
                .integer()
                .map(|it| it as usize)
                .ok_or(Stop::Refused)
        };
        let (content, first) = with_memory(it.address() + field(0)?, field(1)?, |bytes| (sign(bytes), bytes[0]));
        let zone = Some(field(2)?)
            .filter(|at| *at != 0 && first != 0)
            .and_then(|at| it.slot_at(at));
        let signature = mix(content, it.class().address() as u64);
        Ok(mix(signature, zone.map_or(Ok(0), |zone| self.item(zone))?))
    }

    fn item(&mut self, it: Object) -> Result<u64> {
        let (layout, address) = (self.reader.layout(it)?, it.address());
        let sort = match self.reader.refine(it, layout).sort {
            Sort::Described => Sort::Other,
            sort => sort,
        };
        match sort.atom(it) {
            Some(_) if sort == Sort::Float && it.float().is_nan() && self.reader.is_named(it) => {}
            Some((signature, _)) => return Ok(signature),
            None => {}
        }
        if sort == Sort::Constant {
            return self.value(it, self.reader.function(layout).ok_or(Stop::Refused)?);
        }
        if sort == Sort::Value || self.reader.is_named(it) {
            if let Some((unmet, met)) = &mut self.ends
                && unmet.remove(&address).is_some()
            {
                met.append(it)?;
            }
            return Ok(Sort::Value.sign(address as u64));
        }
        let known = if sort.has_content() {
            self.places.get(address)
        } else {
            self.hidden.get(&address).copied()
        };
        if let Some(place) = known {
            return Ok(Sort::Instance.sign(place.into()));
        }
        let place = self.met.len() as u32;
        self.met.try_push(it.hold())?;
        if !sort.has_content() {
            self.hidden.try_push((address, place))?;
            if let Some((signature, lender)) = self.numbers.witnesses(it)?.map(|it| it.sign()) {
                let lender = lender.map(Object::hold);
                return Ok(mix(signature, lender.map_or(Ok(0), |it| self.item(it.get()))?));
            }
            self.unread.append(it)?;
            return Ok(Sort::Other.sign(it.class().address() as u64));
        }
        self.places.set(address, place)?;
        self.waiting.try_push(it)?;
        let count = if self.counts && !sort.is_frozen() {
            it.references()
        } else {
            0
        };
        let number = self.has_nodes.then(|| self.numbers.near(address)).flatten();
        Ok(Sort::List.sign(u64::from(count) << 32 | u64::from(number.unwrap_or(u32::MAX))))
    }
}

/// Eight bytes for each object of a list, which sign the addresses that it holds. A `tuple` stands for its items, such as the cells of a closure.
///
/// The held objects are not read, and neither is the table of a dictionary with a version. So this is fast enough for a large library.
pub(super) fn addresses(holders: Object, tuple: Object, dict: Object, has_versions: bool) -> Result<Owned> {
    let (mut signatures, mut held) = (Vec::new(), Vec::new());
    let count = holders.list_len();
    let version = |it: Object| (has_versions && it.class() == dict).then(|| it.version()).flatten();
    for index in 0..count {
        let later = |steps: usize| holders.list_item((index + steps).min(count - 1));
        prefetch(later(2 * SOON)?.address());
        prefetch(later(2 * SOON)?.address() + TABLE_AT);
        match later(SOON)? {
            it if it.class() == dict && version(it).is_none() => it.prefetch_items(true),
            it if it.class() == tuple => {
                (0..it.tuple_len()).try_for_each(|at| it.tuple_item(at).map(|item| prefetch(item.address())))?;
            }
            _ => {}
        }
        let it = holders.list_item(index)?;
        if let Some(version) = version(it) {
            signatures.try_push(version.to_le_bytes())?;
            continue;
        }
        let (mut at, mut pair, mut signature) = (0, [it; 2], 0);
        while it.next_pair(&mut at, &mut pair).is_ok() {
            signature = mix(
                signature,
                pair[0].address().rotate_left(32) as u64 ^ pair[1].address() as u64,
            );
        }
        if it.class() == tuple {
            (0..it.tuple_len()).try_for_each(|cell| it.tuple_item(cell)?.referents(&mut held))?;
        } else if at == 0 {
            it.referents(&mut held)?;
        }
        let signature = held.drain(..).fold(signature, |all, it| mix(all, it.address() as u64));
        signatures.try_push(signature.to_le_bytes())?;
    }
    Owned::bytes(signatures.as_flattened())
}
