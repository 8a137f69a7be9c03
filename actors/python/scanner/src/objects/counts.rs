//! Compares the reference counts in a graph of objects with the references inside it. No code of Python runs meanwhile.

use super::Result;
use super::memory::{Addresses, Map, Push};
use super::reader::integers;
use super::scan::SOON;
use super::sys::{Object, Owned, prefetch};

/// The roles of classes, as `Role` in the shim's `holds.py` has them. Any other number stands for a mutable container.
const LEAF: i64 = 0;
const FROZEN: i64 = 1;
const WATCHABLE: i64 = 2;
const OPAQUE: i64 = 4;

/// The request has a list of roots, a list with one item for each known reference from outside, the addresses of classes, their roles, and
/// a function that counts weak references. Gives the number of unknown references, or else the first class that has no role.
pub(super) fn unexplained(request: Object) -> Result<Owned> {
    let mut roles = Map::default();
    for (class, role) in integers(request.list_item(3)?).zip(integers(request.list_item(4)?)) {
        roles.try_push((class as usize, role))?;
    }
    let role = |it: Object| roles.get(&it.class().address()).copied();
    let (mut met, mut waiting, mut surplus) = (Addresses::default(), Vec::new(), 0);
    request.list_item(1)?.referents(&mut waiting)?;
    while let Some(it) = waiting.pop() {
        let start = waiting.len();
        if let Some(later) = start.checked_sub(SOON) {
            prefetch(waiting[later].address());
        }
        match role(it) {
            None => return Ok(it.class().hold()),
            Some(LEAF) => {}
            Some(_) if it.references() > 1 && met.get(it.address()).is_some() => {
                surplus -= met.get(it.address()).map_or(0, i64::from);
            }
            Some(own) => {
                if own != OPAQUE {
                    it.referents(&mut waiting)?;
                }
                // Code shares its constants with the data, and they cannot change.
                let counts = own != FROZEN || waiting[start..].iter().any(|it| role(*it) != Some(LEAF));
                if it.references() > 1 {
                    met.set(it.address(), counts.into())?;
                    surplus += i64::from(counts) * i64::from(it.references() - 1);
                }
                if own == WATCHABLE {
                    surplus += request.list_item(5)?.call(it)?.get().integer().unwrap_or(1);
                }
            }
        }
    }
    request.list_item(2)?.referents(&mut waiting)?;
    let known = waiting.iter().filter(|it| role(**it).is_some_and(|it| it != LEAF));
    let known = known.filter_map(|it| met.get(it.address()));
    // The list is a reference, too.
    Owned::integer(surplus - 2 * known.map(i64::from).sum::<i64>())
}
