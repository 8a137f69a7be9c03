"""Loads the plain objects of a group from the units that the scanner has written. Its ``objects/encode.rs`` describes them."""

from __future__ import annotations

import io
import operator
import pickle
import struct
from collections.abc import Iterator
from typing import Any

from nbos_kernel.objects.filling import FILLING, Filled
from nbos_kernel.stored import stored

SECTION = struct.Struct("<BI")
# The stage of the section that the shim adds to a unit: one pickle of its values, the last one first.
VALUES = 255
# The place of the first node in the memo.
_NODES = 1 << 16
_PLACE = struct.Struct("<cI")
_FRAME = struct.Struct("<3sQ")

# A unit's bytes, its outside objects, and for a piece the number of its container.
Unit = tuple[Any, list[Any], int | None]


@stored("rebuild.Heap")
class Loaded:
    def __init__(self, blocks: list[int], units: list[Unit]) -> None:
        self.blocks = blocks
        self.outside: list[Any] = []
        # The identities of the nodes that the rest of the group refers to.
        self.entries: set[int] = set()
        self._file = io.BytesIO()
        self._given: list[Any] = []

        class Unpickler(pickle.Unpickler):
            persistent_load = staticmethod(self._given.__getitem__)

        self.unpickler = Unpickler(self._file)
        self._put(1, object.__setattr__)
        self._put(2, tuple.__new__)
        self._put(3, _array)
        self._load(units)
        FILLING.heaps.append(self)

    def node(self, number: int) -> Any:
        return self._run(b"", [], _PLACE.pack(pickle.LONG_BINGET, _NODES + number))

    def items(self, pieces: list[Unit]) -> list[Any]:
        made: list[Any] = []
        self._put(0, made)
        self._load(pieces)
        return made

    def _load(self, units: list[Unit]) -> None:
        steps = []
        for data, outside, container in units:
            sections = dict(_sections(memoryview(data)))
            given = outside + pickle.loads(sections.pop(VALUES)) if VALUES in sections else outside
            steps += [(stage, program, given, container) for stage, program in sections.items()]
            self.outside += outside
        for _, program, given, container in sorted(steps, key=operator.itemgetter(0)):
            if container is not None:
                self._put(0, self.node(container))
            self._run(program, given)

    def _put(self, place: int, it: Any) -> None:
        self._run(pickle.BININT1 + b"\0" + pickle.BINPERSID, [it], _PLACE.pack(pickle.LONG_BINPUT, place))

    def _run(self, program: bytes | memoryview, given: list[Any], last: bytes = pickle.NONE) -> Any:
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
    """The elements of an array."""
    made = heap.items(pieces)
    FILLING.filled[id(made)] = Filled(made)
    return made


def _array(cls: Any, slots: dict[str, Any], content: bytes, is_read_only: int, offset: int, *axes: int) -> Any:
    shape, strides = axes[: len(axes) // 2], axes[len(axes) // 2 :]
    made = cls(shape, slots["dtype"], content).copy() if offset < 0 else cls(shape, slots["dtype"], slots["base"], offset, strides)
    if is_read_only:
        made.flags.writeable = False
    return made


def _sections(data: memoryview) -> Iterator[tuple[int, memoryview]]:
    while data:
        stage, length = SECTION.unpack_from(data)
        yield stage, data[SECTION.size :][:length]
        data = data[SECTION.size + length :]
