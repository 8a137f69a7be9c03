"""Loads the plain objects of a group from the units that the scanner has written. Its ``objects/encode.rs`` describes them."""

from __future__ import annotations

import gc
import io
import operator
import pickle
import struct
from collections import OrderedDict, deque
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from types import SimpleNamespace
from typing import Any, NamedTuple

from nbos_kernel.internal.objects import folding, orders
from nbos_kernel.internal.objects.layouts import DESCRIBERS, Layout, Sort, to_copy
from nbos_kernel.internal.objects.scanner import BLOCK
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.filling import FILLING, Filled
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.objects.survey import MANY
from nbos_kernel.stored import stored

SECTION = struct.Struct("<BI")
# The stage of the section that the shim adds to a unit: one pickle of its values, the last one first.
VALUES = 255
# The stages that fill the mutable nodes, and the place of the first node in the memo.
_FILLS, _NODES = (32, 33), 1 << 16
_PLACE = struct.Struct("<cI")
_FRAME = struct.Struct("<3sQ")

# A unit's bytes, its outside objects, and for a piece the number of its container.
Unit = tuple[Any, list[Any], int | None]


class _Part(NamedTuple):
    """A unit, taken apart."""

    sections: dict[int, bytes]
    outside: list[Any]

    def is_same(self, other: _Part) -> bool:
        return self.sections == other.sections and list(map(id, self.outside)) == list(map(id, other.outside))

    def only_adds_to(self, old: _Part) -> bool:
        """Whether this block makes the nodes of an earlier version, and at most some further mutable ones."""
        stages = (self.sections.keys() | old.sections.keys()) - {0, *_FILLS, VALUES}
        if any(self.sections.get(stage) != old.sections.get(stage) for stage in (stages and {*stages, VALUES})):
            return False
        return self.sections.get(0, b"").startswith(old.sections.get(0, b"")) and all(map(operator.is_, self.outside, old.outside))


@stored("rebuild.heap")
def load(outside: list[Any], blocks: list[int], units: list[Unit]) -> Loaded:
    """The outside objects come first, so that their bytes keep their places in the stream."""
    made = dict(zip(blocks, (_part(unit) for unit in units if unit[2] is None)))
    pieces: dict[int, list[_Part]] = {}
    for unit in units:
        if unit[2] is not None:
            pieces.setdefault(unit[2], []).append(_part(unit))
    heap: Loaded = FILLING.old_heap() or Loaded()
    if not heap.update(made, pieces):
        heap = Loaded()
        heap.update(made, pieces)
    heap.outside, heap.entries, heap.has_pins = outside, set(), bool(BOOK.loaded)
    FILLING.heaps.append(heap)
    return heap


class Loaded:
    """A standby keeps it while no code can have touched its nodes, and then loads only the units that have changed."""

    def __init__(self) -> None:
        self.blocks: dict[int, _Part] = {}
        self.outside: list[Any] = []
        self.has_pins = False
        # The identities of the nodes that the rest of the group refers to.
        self.entries: set[int] = set()
        self._pieces: dict[int, list[_Part]] = {}
        self._file = io.BytesIO()
        self._given: list[Any] = []

        class Unpickler(pickle.Unpickler):
            persistent_load = staticmethod(self._given.__getitem__)

        self.unpickler = Unpickler(self._file)
        self._put(1, object.__setattr__)
        self._put(2, tuple.__new__)
        self._put(3, _array)
        self._put(4, orders.fill)
        self._put(5, orders.freeze)
        self._put(7, _raw)
        # Python 3.15 keeps the places after a gap in a dictionary, which only the collector shows.
        self._put(_NODES - 1, None)
        self._after_gap = next((it for it in gc.get_referents(self.unpickler) if type(it) is dict and _NODES - 1 in it), {})

    def memo(self) -> dict[int, Any]:
        """The places are in their order."""
        found: dict[int, Any] = self.unpickler.memo.copy()
        return dict(sorted((self._after_gap | found).items(), key=operator.itemgetter(0))) if self._after_gap else found

    def update(self, blocks: dict[int, _Part], pieces: dict[int, list[_Part]]) -> bool:
        """False, with nothing changed, if a node would have to go or to be replaced."""
        old = self.blocks
        changed = {block: part for block, part in blocks.items() if block not in old or not part.is_same(old[block])}
        again = changed.keys() & old.keys()
        if not old.keys() <= blocks.keys() or not all(blocks[block].only_adds_to(old[block]) for block in again):
            return False
        memo = self.memo() if again else {}
        nodes = [memo[at] for block in again for at in range(_NODES + block * BLOCK, _NODES + (block + 1) * BLOCK) if at in memo]
        layouts = {cls: to_copy(cls, is_trusted=True) for cls in set(map(type, nodes))}
        if not all(it.sort for it in layouts.values()):
            return False
        for it in nodes:
            _empty(it, layouts[type(it)])
        for block in again:
            sections, outside = blocks[block]
            new = sections.get(0, b"")[len(old[block].sections.get(0, b"")) :]
            changed[block] = _Part({0: new} | {stage: sections[stage] for stage in sections.keys() & {*_FILLS, VALUES}}, outside)
        refilled = [it for it in {*pieces, *self._pieces} if it // BLOCK in changed or _differ(pieces.get(it), self._pieces.get(it))]
        for number in self._pieces.keys() & refilled:
            _base(type(it := self.node(number))).clear(it)
        self._load(changed.values())
        for number in refilled:
            if number in pieces:
                self._fill(self.node(number), pieces[number])
        self.blocks, self._pieces = blocks, pieces
        return True

    def node(self, number: int) -> Any:
        return self._run(b"", [], _PLACE.pack(pickle.LONG_BINGET, _NODES + number))

    def items(self, pieces: list[Unit]) -> list[Any]:
        made: list[Any] = []
        self._put(0, made)
        self._load(map(_part, pieces))
        self.outside += [it for _, outside, _ in pieces for it in outside]
        return made

    def _fill(self, container: Any, pieces: list[_Part]) -> None:
        """The pieces of a set have its items, then the plan of its table in parts, and then the number of its items."""
        listed: list[Any] = []
        base = _base(type(container))
        plain = container if type(container) is base else base()
        self._put(0, plain)
        self._put(6, listed)
        self._load(pieces)
        if plain is not container:
            (dict.update if base is dict else base.extend)(container, plain)
            plain.clear()
        if listed:
            orders.fill(container, listed[: listed[-1]], b"".join(listed[listed[-1] : -1]))
            listed.clear()

    def _load(self, parts: Iterable[_Part]) -> None:
        steps = []
        for sections, outside in parts:
            given = outside + pickle.loads(sections[VALUES]) if VALUES in sections else outside
            steps += [(stage, program, given) for stage, program in sections.items() if stage != VALUES]
        for _, program, given in sorted(steps, key=operator.itemgetter(0)):
            self._run(program, given)

    def _put(self, place: int, it: Any) -> None:
        self._run(pickle.BININT1 + b"\0" + pickle.BINPERSID, [it], _PLACE.pack(pickle.LONG_BINPUT, place))

    def _run(self, program: bytes, given: list[Any], last: bytes = pickle.NONE) -> Any:
        """The unpickler keeps its memo from one pickle to the next. It reads a frame at once."""
        frame = _FRAME.pack(pickle.PROTO + b"\5" + pickle.FRAME, len(program) + len(last) + 1)
        self._file.seek(0)
        self._file.writelines((frame, program, last, pickle.STOP))
        self._file.seek(0)
        self._given += given
        try:
            return self.unpickler.load()
        finally:
            self._given.clear()


@stored("rebuild.heap_node")
def node(heap: Loaded, number: int) -> Any:
    found = heap.node(number)
    heap.entries.add(id(found))
    return found


@stored("rebuild.heap_items")
def items(heap: Loaded, pieces: list[Unit]) -> list[Any]:
    """The elements of an array or a queue."""
    made = heap.items(pieces)
    FILLING.filled[id(made)] = Filled(made)
    return made


def items_of_queue(queue: Any) -> list[Any]:
    """The items of a `deque`, or the keys and values of an `OrderedDict` in turn."""
    return list(deque.__iter__(queue) if is_a(queue, deque) else chain.from_iterable(OrderedDict.items(queue)))


@stored("rebuild.heap_queue")
def fill_queue(queue: Any, content: list[Any]) -> None:
    if is_a(queue, deque):
        deque.extend(queue, content)
    else:
        for key, value in zip(content[::2], content[1::2]):
            OrderedDict.__setitem__(queue, key, value)
    FILLING.moved(content, queue)


@stored("rebuild.small_queue")
def small_queue(_memory: bytes, most: int | None, *content: Any) -> Any:
    return OrderedDict(zip(content[::2], content[1::2])) if most == -1 else deque(content, most)


def _describe_queue(queue: Any) -> tuple[Any, ...]:
    """A load makes it before it has filled the nodes, so a key must not need their content."""
    is_simple = len(queue) < MANY and (type(queue) is deque or (not vars(queue) and ATOMS.issuperset(map(type, dict.keys(queue)))))
    return (b"", (small_queue, getattr(queue, "maxlen", -1), *items_of_queue(queue))) if is_simple else ()


DESCRIBERS[deque] = DESCRIBERS[OrderedDict] = _describe_queue


def _array(cls: Any, slots: dict[str, Any], content: bytes, is_read_only: int, offset: int, *axes: int) -> Any:
    shape, strides = axes[: len(axes) // 2], axes[len(axes) // 2 :]
    if offset >= 0:
        made = cls(shape, slots["dtype"], slots["base"], offset, strides)
    else:
        order = "C" if offset == -1 else "F"
        made = cls(shape, slots["dtype"], content, order=order).copy(order)
    if is_read_only:
        made.flags.writeable = False
    return made


def _part(unit: Unit) -> _Part:
    data, sections = memoryview(unit[0]), {}
    while data:
        stage, length = SECTION.unpack_from(data)
        sections[stage], data = bytes(data[SECTION.size :][:length]), data[SECTION.size + length :]
    return _Part(sections, unit[1])


def _differ(new: list[_Part] | None, old: list[_Part] | None) -> bool:
    return new is None or old is None or len(new) != len(old) or not all(map(_Part.is_same, new, old))


def _base(cls: type) -> Any:
    return dict if issubclass(cls, dict) else list if issubclass(cls, list) else set if cls is set else object


def _raw(it: Any, items: Any = None, attributes: Any = None) -> Any:
    """Makes an instance of a class, or fills one, without code of that class."""
    if items is None:
        return _base(it).__new__(it)
    if type(items) is not tuple:
        return type(items).__new__(it, items)
    if items:
        dict.update(it, zip(items[::2], items[1::2])) if isinstance(it, dict) else list.extend(it, items)
    if attributes:
        object.__getattribute__(it, "__dict__").update(attributes.items())  # as in `folding.fill`


def _empty(node: Any, layout: Layout) -> None:
    cls = type(node)
    if (base := _base(cls)) is not object:
        base.clear(node)
    for name in layout.slots if layout.sort < Sort.TUPLE else ():
        with suppress(AttributeError):
            object.__delattr__(node, name)
    if cls is SimpleNamespace:
        vars(node).clear()
    elif layout.has_attributes:
        folding.empty(node)
