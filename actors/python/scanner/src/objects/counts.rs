//! Finds the objects of a graph that something outside it can reach, by their reference counts. No code of Python runs meanwhile.

use super::memory::{Addresses, Map, Push};
use super::numbers::Numbers;
use super::reader::integers;
use super::scan::SOON;
use super::sys::{Object, Owned, prefetch};
use super::{Result, Stop};

/// The bits of a class's role. `Role` in the shim's `reachable.py` explains them.
const COUNTED: i64 = 1;
const TRAVERSED: i64 = 1 << 1;
const WEAK_TARGET: i64 = 1 << 2;
const WEAK_REFERENCE: i64 = 1 << 3;
const ARRAY: i64 = 1 << 4;
const UNCLEAR: i64 = 1 << 5;
const FROZEN: i64 = 1 << 6;

/// An object gets a record unless its only reference is the one that has led to it.
struct Record {
    it: Object,
    /// The strong and weak references that were not met.
    unexplained: i64,
    /// The strong references from roots and from objects that are not reachable.
    free_holders: u32,
    is_entered: bool,
    is_reachable: bool,
}

struct Count<'a> {
    numbers: &'a Numbers,
    tokens: Map<()>,
    roles: Map<i64>,
    /// The classes without a role.
    new_classes: Owned,
    count_weak: Object,
    target_of: Object,
    records: Vec<Record>,
    places: Addresses,
    /// The places of the objects that may be too small for `places`.
    small: Map<u32>,
    waiting: Vec<Object>,
}

/// The request has a list of roots, a list with one item for each known reference from outside, the tokens, the addresses of classes, their
/// roles, and two builtin functions: one counts the weak references to an object, and one gives the target of a weak reference.
///
/// Gives the first reachable object on each way from a root, and the classes that need a role before that answer holds.
pub(super) fn reachable(numbers: &Numbers, request: Object) -> Result<Owned> {
    let mut count = Count {
        numbers,
        tokens: Map::default(),
        roles: Map::default(),
        new_classes: Owned::list([])?,
        count_weak: request.list_item(6)?,
        target_of: request.list_item(7)?,
        records: Vec::new(),
        places: Addresses::default(),
        small: Map::default(),
        waiting: Vec::new(),
    };
    integers(request.list_item(3)?).try_for_each(|it| count.tokens.try_push((it as usize, ())))?;
    for (class, role) in integers(request.list_item(4)?).zip(integers(request.list_item(5)?)) {
        count.roles.try_push((class as usize, role))?;
    }
    let found = Owned::list([])?;
    count.walk(request.list_item(1)?)?;
    if count.new_classes.get().list_len() == 0 {
        count.explain(request.list_item(2)?)?;
        count.spread()?;
        count.list_into(&found)?;
    }
    Owned::list([Ok(found), Ok(count.new_classes)])
}

impl Count<'_> {
    /// Enters the graph's own objects. The references of any other one stay unexplained.
    fn walk(&mut self, roots: Object) -> Result {
        // An answer with new classes is in vain, so the search for more of them ends after so many objects.
        let mut spare = 1 << 13;
        roots.referents(&mut self.waiting)?;
        let mut is_in_vain = false;
        while let Some(it) = self.waiting.pop().filter(|_| spare > 0) {
            spare -= usize::from(is_in_vain);
            if let Some(later) = self.waiting.len().checked_sub(SOON) {
                prefetch(self.waiting[later].address());
            }
            match self.roles.get(&it.class().address()).copied() {
                None => {
                    is_in_vain = true;
                    self.new_classes.append(it.class())?;
                    self.roles.try_push((it.class().address(), 0))?;
                }
                Some(role) if role & COUNTED != 0 && self.meet(it, role)? => self.push_parts(it, role)?,
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Counts one reference. True if the object is to be entered now.
    #[inline(always)]
    fn meet(&mut self, it: Object, role: i64) -> Result<bool> {
        let known = if it.references() > 1 { self.place(it) } else { None };
        let at = known.unwrap_or(self.records.len());
        if known.is_none() {
            // Compiled code may keep the address of an array's memory.
            let is_unclear = role & UNCLEAR != 0 || role & ARRAY != 0 && it.as_array().objects().is_none();
            let mut unexplained = i64::from(it.references()) + i64::from(is_unclear);
            if role & WEAK_TARGET != 0 {
                unexplained += self.count_weak.call(it)?.get().integer().ok_or(Stop::Refused)?;
            }
            if unexplained == 1 && role & WEAK_REFERENCE == 0 {
                return Ok(true);
            }
            self.records.try_push(Record {
                it,
                unexplained,
                free_holders: 0,
                is_entered: false,
                is_reachable: false,
            })?;
            match role & (TRAVERSED | ARRAY) {
                0 => self.small.try_push((it.address(), at as u32))?,
                _ => self.places.set(it.address(), at as u32)?,
            }
        }
        let record = &mut self.records[at];
        (record.unexplained, record.free_holders) = (record.unexplained - 1, record.free_holders + 1);
        let enters = !record.is_entered
            && (role & FROZEN != 0
                || record.free_holders == it.references()
                || self.numbers.near(it.address()).is_some()
                || self.tokens.contains_key(&it.address()));
        record.is_entered |= enters;
        Ok(enters)
    }

    #[inline(always)]
    fn push_parts(&mut self, it: Object, role: i64) -> Result {
        if role & ARRAY != 0 {
            let array = it.as_array();
            let items = array.objects().unwrap_or_default().iter().copied();
            return items
                .chain([array.base()])
                .flatten()
                .try_for_each(|it| self.waiting.try_push(it));
        }
        if role & TRAVERSED != 0 {
            it.referents(&mut self.waiting)
        } else {
            Ok(())
        }
    }

    /// Counts the known references from outside, and all weak ones.
    fn explain(&mut self, known: Object) -> Result {
        for at in 0..known.list_len() {
            // The list is a reference, too.
            if let Some(at) = self.place(known.list_item(at)?) {
                self.records[at].unexplained -= 2;
            }
        }
        for at in 0..self.records.len() {
            if let Some(target) = self.target(self.records[at].it)?.and_then(|it| self.place(it)) {
                self.records[target].unexplained -= 1;
            }
        }
        Ok(())
    }

    /// Marks all that an unexplained reference leads to.
    fn spread(&mut self) -> Result {
        for at in 0..self.records.len() {
            if self.records[at].unexplained != 0 {
                self.reach(at)?;
            }
            while let Some(it) = self.waiting.pop() {
                if let Some(at) = self.place(it) {
                    self.records[at].free_holders =
                        self.records[at].free_holders.checked_sub(1).ok_or(Stop::Refused)?;
                    self.reach(at)?;
                } else {
                    self.push_parts(it, self.role(it))?;
                }
            }
        }
        Ok(())
    }

    fn reach(&mut self, at: usize) -> Result {
        let mut next = Some(at);
        while let Some(record) = next.map(|at| &mut self.records[at]).filter(|it| !it.is_reachable) {
            let it = record.it;
            record.is_reachable = true;
            if record.is_entered {
                self.push_parts(it, self.role(it))?;
            }
            next = self.target(it)?.and_then(|it| self.place(it));
        }
        Ok(())
    }

    /// A weak reference stands for its target, which the answer must not keep alive.
    fn list_into(&self, found: &Owned) -> Result {
        for record in self.records.iter().filter(|it| it.free_holders > 0) {
            let is_unlisted = |at: usize| self.records[at].is_reachable && self.records[at].free_holders == 0;
            if record.is_reachable
                || self
                    .target(record.it)?
                    .is_some_and(|it| self.place(it).is_none_or(is_unlisted))
            {
                found.append(record.it)?;
            }
        }
        Ok(())
    }

    /// None for a dead reference, and for any other object.
    fn target(&self, it: Object) -> Result<Option<Object>> {
        if self.role(it) & WEAK_REFERENCE == 0 {
            return Ok(None);
        }
        let target = self.target_of.call(it)?.get();
        Ok((self.roles.get(&target.class().address()) != Some(&0)).then_some(target))
    }

    fn role(&self, it: Object) -> i64 {
        self.roles.get(&it.class().address()).copied().unwrap_or(0)
    }

    #[inline(always)]
    fn place(&self, it: Object) -> Option<usize> {
        let near = self
            .places
            .get(it.address())
            .filter(|at| self.records[*at as usize].it == it);
        near.or_else(|| self.small.get(&it.address()).copied())
            .map(|at| at as usize)
    }
}
