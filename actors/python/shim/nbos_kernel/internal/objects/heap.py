"""The *heap* of a group: its many plain objects, which the scanner reads and writes in place of the walk and the pickler.

The walk hands over *entries*. The scan follows them up to *outside* objects, which it hands back. The heap travels in *units*, each a chunk
that is known by its signature. Its outside objects are loaded before it, so all that they lead to has to be outside too.
"""

from __future__ import annotations

import ctypes
import gc
import os
import sys
import threading
import weakref
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass
from enum import Enum
from functools import partial
from itertools import zip_longest
from types import FunctionType
from typing import Any, NamedTuple

from nbos_kernel.compat import stdlib, tables
from nbos_kernel.internal.objects import layouts, loading, scanner
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.internal.objects.values import flags_of, section_of
from nbos_kernel.internal.wire import pages
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.kind import Call, known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.objects.pins import Pin
from nbos_kernel.objects.segments import Store, Stored
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.objects.survey import MANY
from nbos_kernel.wire.chunks import CHUNK, Layout

# A smaller unit stays in the group's stream (bytes).
_INLINE = 8 << 10
# So many elements of an array fill a page, and a chunk.
_EDGE, _COLUMN = os.sysconf("SC_PAGE_SIZE") // 8, CHUNK // 8


class Found(NamedTuple):
    """All that some entries lead to. Nodes and items that the scan has met before do not count."""

    blocks: list[int]
    outside: list[Any]
    # The index and the signature of each piece of the entries themselves.
    pieces: list[list[int]]
    nodes: int
    items: int


@dataclass(eq=False)
class Unit:
    content: bytes | Layout
    # The signature has the identities of both. Values cannot change, and are kept so that no other value gets their identity.
    outside: list[int]
    values: list[Any]
    # The signature lacks the flags of constants. Each function that reads some stands with its first answer.
    flags: list[tuple[Callable[[], bytes], bytes]]
    # One of its integers is large enough for an address or a hash.
    has_large: bool

    def is_current(self) -> bool:
        return all(read() == old for read, old in self.flags)


@dataclass(eq=False)
class Column:
    """The scan of one chunk of an array of objects. If none of them can change, it holds until that memory is written."""

    found: Found
    # The first and the last page are compared by their bytes, so the addresses there must not be used again.
    edges: list[Any]
    # Long texts are nodes, which each scan has to meet again. The scanner does so by this note, without reading them.
    note: bytes | None = None

    def is_constant(self) -> bool:
        return (not self.found.blocks or self.note is not None) and all(type(it) is float for it in self.found.outside)


# By signature. Groups keep their units alive.
_UNITS: weakref.WeakValueDictionary[int, Unit] = weakref.WeakValueDictionary()
# The same by the version of a chunk's memory.
_COLUMNS: weakref.WeakValueDictionary[bytes, Column] = weakref.WeakValueDictionary()
# The layouts on which the scanner's notes rest, by the identities of the classes.
_LAYOUTS: dict[int, tuple[weakref.ref[type], layouts.Layout]] = {}
# The addresses of plain objects to which outside objects have led. A later object at such an address only travels more slowly.
_LEFT_OUT: set[int] = set()
# The same for the arrays of objects that the heap itself needs, as the base of its views. Each has its size.
_BASES: dict[int, int] = {}
# One capture of a heap adds so many at most.
_MOST_EARLY = 1 << 17


def is_base(array: Any) -> bool:
    """Whether the elements of this array have to stay out of heaps."""
    return id(array) in _BASES and _is_array(array) and _BASES[id(array)] == array.size


def _is_array(container: Any) -> bool:
    """False for a queue or a cache, whose class may be the notebook's."""
    return issubclass(type(container), getattr(sys.modules.get("numpy"), "ndarray", ()))


def keep_left_out(tokens: Container[int], units: Iterable[Unit | Column]) -> None:
    """Many addresses of dead objects would take the nodes of a later heap out of it."""
    for address in [it for it in _BASES if it not in tokens]:
        del _BASES[address]
    if len(_LEFT_OUT) >= MANY:
        outside = {it for unit in units if isinstance(unit, Unit) for it in unit.outside}
        _LEFT_OUT.difference_update([it for it in _LEFT_OUT - outside if it not in tokens])


def rules(layout_of: Callable[[Any], layouts.Layout], singletons: Singletons, named: Iterable[int], check: Callable[[], None]) -> list[Any]:
    """The argument of `Reader::new` in the scanner."""
    addresses = [*named, *singletons.of_any_class()]
    return [lambda cls: layout_of(cls).for_scanner(cls, singletons.of_class(cls)), lambda _: check(), addresses, None]


class Scan:
    """The scan of one walk. It begins with the first entry, and holds its objects until `close`."""

    def __init__(self, store: Store, singletons: Singletons, named: Callable[[], Iterable[int]], may_recall: bool = True) -> None:
        self._store, self._singletons, self._named = store, singletons, named
        self.has_begun = False
        # Nodes whose pages were not written are not read. `close` counts them.
        self._may_recall, self.recalled = may_recall, 0
        # A refusal need not come again if a thread has begun during a walk with notes, or if the next scan leaves out more objects.
        self.was_alone, self.leaves_out_more = True, False
        self._member = ""
        # A unit that was found once has to be found again.
        self._units: list[Unit] = []
        self._failure: BaseException | None = None
        self.outside: dict[int, Any] = {}
        # The large queues and arrays of objects, by their identities.
        self.arrays: dict[int, tuple[Any, list[Column]]] = {}

    def enter(self, member: str, entries: list[Any]) -> Found:
        self._begin(member)
        found = Found(*self._call(b"enter", entries))
        self.outside.update(zip(map(id, found.outside), found.outside))
        return found

    def _begin(self, member: str) -> None:
        if not self.has_begun:
            # Other threads would run during a check or a description, and could change a container that is half read.
            alone = not self._store.chunks.copies
            layout_of, check = (_noted_layout, self._store.check) if alone else (layouts.to_copy_beside_threads, lambda: None)
            last_thread = self._call(b"thread")
            takes_notes = alone and self._may_recall and _may_take_notes()
            trusts_notes = takes_notes and _same_layouts() and not self._store.chunks.distrusts
            how = rules(layout_of, self._singletons, [*self._named(), *_LEFT_OUT], check)
            layouts.IN_THIS_SCAN.clear()
            self._call(b"begin", how, takes_notes and last_thread, trusts_notes, not self._store.chunks.distrusts)
            self.has_begun = True
        if member != self._member:
            self._member = member
            self._call(b"variable", None)

    def enter_array(self, member: str, array: Any, elements: Callable[..., list[Any]]) -> list[Found]:
        """`elements` takes a slice, unless the array is a queue or a cache. A frame has all its columns of objects in one array."""
        if id(array) not in self.arrays:
            if not _is_array(array):
                columns = [self._column(member, None, elements)]
            else:
                starts, chunks = range(0, array.size, _COLUMN), self._store.chunks
                versions = zip_longest(starts, () if chunks.copies or chunks.distrusts else _versions(array))
                columns = [self._column(member, version, partial(elements, slice(at, at + _COLUMN))) for at, version in versions]
            self.arrays[id(array)] = array, columns
        return [it.found for it in self.arrays[id(array)][1]]

    def _column(self, member: str, version: bytes | None, elements: Callable[[], list[Any]]) -> Column:
        column = _COLUMNS.get(version or b"")
        if column is None or not all(self._is_sent(signature) for _, signature in column.found.pieces) or not self._recalls(member, column):
            values = elements()
            column = Column(self.enter(member, values), values[:_EDGE] + values[-_EDGE:])
            if version is not None and column.found.blocks and _are_fixed(column.edges) and _are_fixed(values):
                column.note = self._call(b"note", values)
            if version is not None and column.is_constant():
                _COLUMNS[version] = column
        self.outside.update((id(it), it) for it in column.found.outside)
        return column

    def _recalls(self, member: str, column: Column) -> bool:
        if column.note is None:
            return True
        self._begin(member)
        if answer := self._call(b"recall", column.note):
            column.found = Found(*answer)._replace(outside=column.found.outside, pieces=column.found.pieces)
        return bool(answer)

    def met(self, addresses: list[int]) -> list[int]:
        return self._call(b"met", addresses) if self.has_begun else []

    def protect(self) -> None:
        """The walk is over, and pickle hooks may run from now on."""
        if self.has_begun and self._failure is None:
            self._call(b"protect")

    def close(self) -> None:
        if self.has_begun:
            self.recalled, self.was_alone, *late_keys = scanner.call(b"end") or (0, True)
            if 0 < len(late_keys) < MANY:
                self.leave_out(set(late_keys))
        self.outside, self.arrays, self._failure = {}, {}, None

    def leave_out(self, addresses: set[int]) -> None:
        """These plain objects are outside objects from the next scan on."""
        if len(_LEFT_OUT) > 8 * _MOST_EARLY:
            _LEFT_OUT.clear()
        else:
            self.leaves_out_more = not addresses <= _LEFT_OUT
        _LEFT_OUT.update(addresses)

    def sweep(self, block: int) -> Any:
        return self._call(b"sweep", block)

    def unit(self, command: bytes, index: int, signature: int) -> Unit:
        """Encodes and sends a block or a piece, unless other hosts have it."""
        unit = _UNITS.get(signature)
        if unit is None or not self._is_sent(signature):
            data, outside, values, has_large = self._call(command, index)
            # The flags are read first, so that a thread's change cannot lie between them and the content.
            flags = [(read, read()) for read in flags_of(values)]
            if values:
                data += section_of(values, self._singletons)
            content = data if len(data) < _INLINE else self._store.chunks.put(data)
            unit = _UNITS[signature] = Unit(content, list(map(id, outside)), values, flags, bool(has_large))
        return unit

    def _is_sent(self, signature: int) -> bool:
        unit = _UNITS.get(signature)
        if unit is not None:
            self._units.append(unit)
        return unit is not None and unit.is_current() and (isinstance(unit.content, bytes) or self._store.has(unit.content))

    def _call(self, command: bytes, *arguments: Any) -> Any:
        """A scan that has failed is incomplete, so it fails for all that follows."""
        if self._failure is not None:
            raise self._failure
        try:
            return scanner.call(command, *arguments)
        except BaseException as error:
            self._failure = error
            raise


class Heap:
    """One group's part of a scan, for its pickler."""

    def __init__(self, scan: Scan, tokens: Iterable[int], entries: set[int], nodes: int = 0) -> None:
        self._scan, self._entries = scan, entries
        self._blocks = {~token for token in tokens if token < 0}
        columns = {key: parts for key, (_, parts) in scan.arrays.items() if key in entries}
        self.units: list[Unit | Column] = [it for parts in columns.values() for it in parts if it.is_constant()]
        blocks, units = sorted(self._blocks), []
        for block in blocks:
            signature, containers = scan.sweep(block)
            units.append(self._unit(b"block", block, signature, None))
            units += [self._unit(b"piece", index, sign, number) for number, pieces in sorted(containers) for index, sign in pieces]
        outside = list({id(it): it for _, objects, _ in units for it in objects}.values())
        self.call = Call(loading.load, outside, blocks, units)
        if any(isinstance(it, Unit) and it.has_large for it in self.units):
            self._ask_hooks()
        classes: set[Any] = set(map(type, outside))
        self._has_outside = any(not issubclass(cls, (type, float, str, bytes)) and not known(cls).is_value for cls in classes)
        # All is sent before the pickler begins, which would take an interrupt for the failure of an array.
        self._arrays = {
            key: Call(
                loading.items, self.call, [self._unit(b"piece", index, sign, None) for it in parts for index, sign in it.found.pieces]
            )
            for key, parts in columns.items()
        }
        self.is_written = False
        # The pins among its outside objects, and the names of variables for them. Both go by the pins' ids.
        self.pins: dict[str, Pin] = {}
        self.names: dict[str, str] = {}
        self._used: dict[int, Call] = {}
        # The nodes to which its outside objects lead. With more of them, the segments of the Python path are faster.
        self._early: set[int] = set()
        self._most_early = min(max(MANY, nodes // 2), _MOST_EARLY)

    def show_constants(self, walked: set[Any]) -> None:
        """The next scan leaves out one constant of each class that needs the check, unless it is among the `walked` classes."""
        hidden = {cls for cls, it in layouts.CONSTANTS.items() if it.needs_check} - walked
        last = {type(it): it for unit in self.units if hidden and isinstance(unit, Unit) and unit.flags for it in unit.values}
        if addresses := {id(last[cls]) for cls in last.keys() & hidden}:
            self._scan.leave_out(addresses)
            raise Refused

    def reference(self, obj: Any) -> Call | None:
        """For a node of this heap."""
        # Code and classes share tuples with the data. A copy does no harm: a node inside it is found in its turn.
        if not self._blocks or type(obj) in ATOMS or (not self.is_written and type(obj) in (tuple, frozenset)):
            return None
        number = scanner.met(id(obj))
        if number is None or number // scanner.BLOCK not in self._blocks:
            return None
        if not self.is_written and len(self._early) < self._most_early:
            self._early.add(id(obj))
            return None
        return self._use(id(obj), Call(loading.node, self.call, number))

    def note(self, pin: Pin) -> None:
        """The hash of a key may need a pinned object, and its failure would cost the whole heap."""
        if not self.pins:
            self._ask_hooks()
        if pin.kind != "object" or (not self.pins and any(map(_has_own_hash, self.call.arguments[0]))):
            raise Refused
        pin.name, self.pins[pin.id] = self.names.get(pin.id, pin.name), pin

    def _ask_hooks(self) -> None:
        """The heap has something that may hold in this process only. A trial has seen too few instances to know what hooks do with it."""
        if layouts.distrust(self.call.arguments[0]):
            self._scan.leaves_out_more = True
            raise Refused

    def mark_written(self) -> None:
        """The pickle has the outside objects and the units."""
        if self._early:
            self._scan.leave_out(self._early)
            raise Refused
        self.is_written = True

    def elements(self, array: Any) -> Call | None:
        if not self.is_written and id(array) in self._arrays:
            sizes = {key: it.size for key, (it, _) in self._scan.arrays.items() if _is_array(it)}
            bases = {key: size for key, size in sizes.items() if key in self._scan.outside or size < MANY}
            self._scan.leaves_out_more = not bases.items() <= _BASES.items()
            _BASES.update(bases)
        return self._use(id(array), self._arrays[id(array)]) if id(array) in self._arrays else None

    def is_used(self) -> bool:
        return bool(self._used)

    def check_use(self) -> None:
        """The walk also meets entries that pickles leave out, and whose outside objects may not load. An entry is not missed where the
        pickle has used another node, which may lead to it."""
        if self._has_outside and self._used.keys() < self._entries:
            raise Refused

    def _use(self, key: int, call: Call) -> Call:
        if not self.is_written:
            raise Refused
        return self._used.setdefault(key, call)

    def _unit(self, command: bytes, index: int, signature: int, container: int | None) -> loading.Unit:
        unit = self._scan.unit(command, index, signature)
        self.units.append(unit)
        data = unit.content if isinstance(unit.content, bytes) else Stored.mark(unit.content)
        return data, list(map(self._scan.outside.__getitem__, unit.outside)), container


class Needed(BaseException):
    """The pickle has come to a node of a heap that was to stay behind. This is no `Exception`, as `Refused` is none."""


class Unsent(Heap):
    """A heap to which only pinned objects lead, as the private data of a generator. It stays with them."""

    def __init__(self, scan: Scan, tokens: Iterable[int], entries: set[int]) -> None:
        super().__init__(scan, (), set())
        self._blocks, self._entries = {~token for token in tokens if token < 0}, entries
        for block in self._blocks:
            scan.sweep(block)

    def elements(self, array: Any) -> Call | None:
        if id(array) in self._entries:
            raise Needed
        return None

    def _use(self, key: int, call: Call) -> Call:
        raise Needed


def _are_fixed(values: list[Any]) -> bool:
    """Whether all nodes among them are texts. The scan has hashed their classes."""
    return all(it in ATOMS or layouts.to_copy(it).sort is layouts.Sort.VALUE for it in set(map(type, values)))


def _has_own_hash(outside: Any) -> bool:
    """Whether Python code computes the hash of this object, or of the nodes of this class."""
    if is_a(outside, type):
        return (layout := layouts.to_copy(outside)).has_own_hash and layout.is_derived
    cls: Any = type(outside)
    return type(cls.__hash__) is FunctionType and not issubclass(cls, Enum)


def _may_take_notes() -> bool:
    """The collector, a handler of a signal, or a thread that compiled code has started could free a node that the scan does not hold."""
    # This table also has the threads that are between two callbacks, unlike that of frames.
    are_threads_known = sys._current_exceptions().keys() <= {it.ident for it in threading.enumerate()}
    is_alone = are_threads_known and not gc.isenabled() and not any(map(_may_reach_data, stdlib.signal_handlers()))
    return is_alone and tables.IS_KNOWN and not pages.why_untracked()


def _may_reach_data(handler: Any) -> bool:
    """A library's handler that only passes the signal on, as that of torch's loaders, has no object of the notebook."""
    if not callable(handler):
        return False
    if type(handler) is not FunctionType or library_of(handler, frozenset({"__main__"})) is None:
        return True
    return not all(type(it) in ATOMS for it in gc.get_referents(*handler.__closure__ or ()))


def _noted_layout(cls: type) -> layouts.Layout:
    layout = layouts.to_copy(cls)
    if layout.is_derived:
        _LAYOUTS[id(cls)] = weakref.ref(cls), layout
    return layout


def _same_layouts() -> bool:
    """A class can get a hook or a hash without a write to its instances."""
    for key, (ref, layout) in list(_LAYOUTS.items()):
        if (cls := ref()) is None:
            del _LAYOUTS[key]
        elif layouts.to_copy(cls) != layout:
            _LAYOUTS.clear()
            return False
    return True


def _versions(array: Any) -> list[bytes]:
    """The version of a chunk changes with each write to it, also of the same address: it may be another object's by now."""
    view = memoryview((ctypes.c_char * array.nbytes).from_address(array.__array_interface__["data"][0])).cast("B")
    looked = pages.look(view, -(-len(view) // CHUNK))
    if looked is None:
        return []
    versions, note = looked
    for number in [number for number, it in enumerate(versions) if it == pages.UNKNOWN]:
        versions[number] = os.urandom(len(pages.UNKNOWN))
        note(number, view[number * CHUNK :][:CHUNK], versions[number])
    return versions
