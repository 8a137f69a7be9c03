//! The commands of the shim, as its `internal/objects/scanner.py` sends them.

use std::mem::take;
use std::ops::Range;
use std::sync::{LazyLock, Mutex};

use super::counts::reachable;
use super::encode::{Encoder, NODES};
use super::fingerprint::{Fingerprint, addresses};
use super::memory::{Map, Push};
use super::numbers::{Numbers, join, split};
use super::reader::{Reader, integers};
use super::scan::Scan;
use super::sys::{Object, Owned, next_thread};
use super::{Result, Stop, inline};

/// Callers only try this lock, because its holder may be waiting for the interpreter's.
static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct State {
    /// A scan has the numbers while it lasts.
    numbers: Numbers,
    scan: Option<Scan>,
}

pub(super) fn serve(request: Object) -> Result<Owned> {
    let state = &mut *STATE.try_lock().map_err(|_| Stop::Refused)?;
    let (command, argument) = (request.list_item(0)?.hold(), request.list_item(1)?);
    match (command.content()?, &mut state.scan) {
        (b"thread", None) => return Owned::integer(next_thread()? as i64),
        (b"begin", None) => {
            let (mut reader, last_thread) = (Reader::new(argument)?, index(request.list_item(2)?)? as u64);
            let (takes_notes, trusts_notes) = (last_thread != 0, index(request.list_item(3)?)? != 0);
            reader.last_thread = takes_notes.then_some(last_thread);
            if !(takes_notes && trusts_notes) {
                state.numbers.drop_notes();
            }
            state.numbers.stamps.now += 1;
            let scan = state.scan.insert(Scan::new(take(&mut state.numbers), reader));
            scan.trusts_witnesses = index(request.list_item(4)?)? != 0;
            if takes_notes {
                scan.recall.switch_on();
            }
        }
        (b"end", _) => {
            if let Some(mut scan) = state.scan.take() {
                let (recalled, was_alone) = (scan.recall.nodes, scan.reader.is_alone().unwrap_or(false));
                let late_keys = take(&mut scan.late_keys);
                state.numbers = scan.end();
                // The note of a table would hide its keys from the next scan.
                if !late_keys.is_empty() {
                    state.numbers.drop_notes();
                }
                return list([recalled, usize::from(was_alone)].into_iter().chain(late_keys));
            }
        }
        (b"keep", None) => {
            let mut blocks = Map::default();
            integers(argument).try_for_each(|block| blocks.try_push((block as usize, ())))?;
            state.numbers.keep(&blocks);
        }
        (b"adopt", None) => return adopt(&mut state.numbers, argument),
        (b"blocks", scan) => {
            let numbers = scan.as_ref().map_or(&state.numbers, |scan| &scan.numbers);
            return list(integers(argument).filter_map(|it| Some(split(numbers.near(it as usize)?).0)));
        }
        (b"addresses", _) => {
            let (tuple, dict) = (request.list_item(2)?.class(), request.list_item(3)?.class());
            return addresses(argument, tuple, dict, index(request.list_item(4)?)? != 0);
        }
        (b"inline", _) => inline::switch_on(index(argument)?, index(request.list_item(2)?)?, request.list_item(3)?),
        (b"fold", None) => return inline::fold_below(request),
        (b"reachable", None) => return reachable(&state.numbers, request),
        (b"fingerprint", scan) => {
            let numbers = scan.as_ref().map_or(&state.numbers, |scan| &scan.numbers);
            let mut fingerprint = Fingerprint::new(numbers, Reader::new(argument)?)?;
            fingerprint.counts = index(request.list_item(5)?)? != 0;
            if request.list_len() > 8 {
                fingerprint.trail = Some(request.list_item(8)?.hold());
                let mut ends = Map::default();
                integers(request.list_item(9)?).try_for_each(|it| ends.try_push((it as usize, ())))?;
                fingerprint.ends = Some((ends, request.list_item(10)?.hold()));
                fingerprint.has_nodes = index(request.list_item(11)?)? != 0;
            }
            let (root, explain) = (request.list_item(2)?.hold(), request.list_item(3)?);
            let signature = fingerprint.of(root, explain, integers(request.list_item(4)?))?;
            let is_met = |it| fingerprint.place(it as usize).is_some();
            let fits = integers(request.list_item(6)?).all(is_met) && !integers(request.list_item(7)?).any(is_met);
            return Owned::integer(fits.then_some(signature).ok_or(Stop::Refused)? as i64);
        }
        (command, Some(scan)) => {
            scan.reader.reset();
            scan.reader.is_alone()?.then_some(()).ok_or(Stop::Refused)?;
            return of_scan(scan, command, argument);
        }
        _ => return Err(Stop::Refused),
    }
    Owned::list([])
}

/// Twice the number of the node at an address, plus one if the scan at hand has met it. Without that, the node may be long gone.
pub(super) fn find(address: usize) -> Option<i64> {
    let state = STATE.try_lock().ok()?;
    let numbers = state.scan.as_ref().map_or(&state.numbers, |scan| &scan.numbers);
    let number = numbers.near(address)?;
    Some(2 * i64::from(number) + i64::from(state.scan.as_ref().is_some_and(|scan| scan.met(address).is_some())))
}

fn of_scan(scan: &mut Scan, command: &[u8], argument: Object) -> Result<Owned> {
    match command {
        b"variable" => {
            scan.numbers.close();
            Owned::list([])
        }
        b"enter" => scan.enter(argument).and_then(|range| found(scan, range)),
        b"note" => scan.note_column(argument),
        b"recall" if scan.recalls_column(argument.hold().content()?)? => found(scan, 0..0),
        b"recall" => Owned::list([]),
        b"met" => list(
            integers(argument)
                .map(|it| it as usize)
                .filter(|it| scan.met(*it).is_some()),
        ),
        b"protect" => scan.protect().and_then(|()| Owned::list([])),
        b"sweep" => sweep(scan, index(argument)?),
        b"block" => Encoder::new(scan)?.block(index(argument)?),
        b"piece" => Encoder::new(scan)?.piece(index(argument)?),
        _ => Err(Stop::Refused),
    }
}

/// `Found` in the shim's `heap.py` has these fields.
fn found(scan: &mut Scan, range: Range<usize>) -> Result<Owned> {
    let found = take(&mut scan.found);
    Owned::list([
        list(found.blocks),
        Owned::list(found.outside.into_iter().map(Ok)),
        pieces(scan, range),
        Owned::integer(found.nodes as i64),
        Owned::integer(found.items as i64),
    ])
}

/// Frees the numbers of a block that the scan has not met. Gives its signature, and its long containers with their pieces.
fn sweep(scan: &mut Scan, index: usize) -> Result<Owned> {
    let block = scan.blocks.get(index).ok_or(Stop::Refused)?;
    for (place, _) in block.marks.iter().enumerate().filter(|(_, mark)| **mark == 0) {
        scan.numbers.forget(join(index, place));
    }
    let long = scan.long.iter().filter(|(number, _)| split(**number as u32).0 == index);
    let long = long.map(|(number, range)| Owned::list([Owned::integer(*number as i64), pieces(scan, range.clone())]));
    Owned::list([Owned::integer(block.signature as i64), Owned::list(long)])
}

/// Takes the nodes from a copy of a loader's memo. Gives their count.
fn adopt(numbers: &mut Numbers, memo: Object) -> Result<Owned> {
    let (mut at, mut count, mut pair) = (0, 0, [memo; 2]);
    let nodes = std::iter::from_fn(|| memo.next_pair(&mut at, &mut pair).ok().map(|()| pair));
    let nodes = nodes.filter_map(|[place, node]| Some(((place.integer()? as u32).checked_sub(NODES)?, node.address())));
    numbers.adopt(nodes.inspect(|_| count += 1))?;
    Owned::integer(count)
}

fn pieces(scan: &Scan, range: Range<usize>) -> Result<Owned> {
    Owned::list(range.map(|index| list([index, scan.pieces[index].signature as usize])))
}

fn list(items: impl IntoIterator<Item = usize>) -> Result<Owned> {
    Owned::list(items.into_iter().map(|it| Owned::integer(it as i64)))
}

fn index(it: Object) -> Result<usize> {
    it.integer().and_then(|it| it.try_into().ok()).ok_or(Stop::Refused)
}
