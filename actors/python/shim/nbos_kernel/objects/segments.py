"""Without the scanner, a large list, dictionary or array of objects travels in segments, so that a small change sends a small delta.

A *segment* is a run of items with a pickle of its own, which lies beside the group's stream like the memory of an array. Its borders
follow the items: an insertion changes one segment, and the others keep their chunks. Items that `survey` refuses stay in the stream.
"""

from __future__ import annotations

import collections
import pickle
import weakref
from array import array
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from xxhash import xxh3_128_digest

from nbos_kernel.objects import survey
from nbos_kernel.objects.filling import FILLING, Filled, fill
from nbos_kernel.objects.survey import Irregular, Survey
from nbos_kernel.wire.chunks import Chunks, Layout

# Dictionaries of exactly these classes are cut.
TABLES = (dict, collections.defaultdict, collections.Counter)
# Bytes of a segment. They grow with the container, because each delta of the group lists all of its chunks.
_SMALLEST, _LARGEST, _SEGMENTS = 128 << 10, 2 << 20, 512
# A smaller pickle stays in the stream (bytes).
_INLINE = 16 << 10
# Items in the first segment, which tells how large items are, and in one that stays in the stream.
_FIRST, _IRREGULAR = 256, 4096
# So many items tell where a segment begins, and so far from its old place it is looked for.
_ANCHOR, _NEAR = 32, 1024
# Bytes of changed segments that a look keeps from the walk until they are sent. Others are pickled again then.
_KEPT = 32 << 20
# How a pickle writes not-a-number.
_NANS = (b"G\x7f\xf8", b"G\xff\xf8")


@dataclass
class Segment:
    """All that is remembered of a segment. No object of the notebook is kept alive."""

    count: int
    # The identities of its first items, or keys.
    anchor: tuple[int, ...] = ()
    # Of its pickle; None for items that stay in the stream.
    digest: bytes | None = None
    size: int = 0
    layout: Layout | None = None
    ids: array[int] = field(default_factory=lambda: array("Q"))
    # Its levels, if it has no outside objects.
    depth: int | None = None


@dataclass(eq=False)
class Cut:
    """The segments of one container."""

    segments: list[Segment]
    # The classes of all objects in it, but for values and builtin containers. `object` stands for any.
    types: set[type] = field(default_factory=set)


# By the identity of the container. Groups keep them alive. One of a container that is gone costs a comparison.
_CUTS: weakref.WeakValueDictionary[int, Cut] = weakref.WeakValueDictionary()


def remember(cuts: dict[int, Cut]) -> None:
    """The next look at these containers begins with these cuts."""
    if cuts:
        _CUTS.update(cuts)


@dataclass
class _Part:
    """A segment during a look."""

    segment: Segment
    start: int
    outside: dict[int, Any] = field(default_factory=dict)
    records: set[type] = field(default_factory=set)
    data: bytes | None = None

    def others(self) -> list[Any]:
        """The outside objects, but for the classes of its instances."""
        return [it for it in self.outside.values() if type(it) is not type or it not in self.records]


class Stored(bytes):
    """Takes the place of a segment's pickle among the buffers of a payload."""

    layout: Layout

    @staticmethod
    def mark(layout: Layout) -> pickle.PickleBuffer:
        made = Stored(b"\0")
        made.layout = layout
        return pickle.PickleBuffer(made)


class Store:
    """The chunks, as one look uses them."""

    def __init__(self, chunks: Chunks, check: Callable[[], None] | None) -> None:
        self.chunks = chunks
        self.check = check or (lambda: None)
        self._room = _KEPT

    def has(self, layout: Layout | None) -> bool:
        return layout is not None and all(map(self.chunks.knows, layout["chunks"]))

    def may_keep(self, size: int) -> bool:
        self._room -= size
        return self._room >= 0

    def layouts(self, buffers: list[memoryview]) -> list[Layout]:
        """Puts the buffers of a payload."""
        return [buffer.obj.layout if type(buffer.obj) is Stored else self.chunks.put(buffer) for buffer in buffers]


class Cutting:
    """A container as one look has cut it. The pickler writes it in place of the container."""

    def __init__(self, store: Store, container: Any, values: list[Any], keys: list[Any] | None) -> None:
        self._container = container
        # An array is pickled as usual, with the cutting in place of the list of its elements.
        self.is_replaced = keys is not None or type(container) is list
        self.cut = Cut([])
        self._store, self._values, self._keys = store, values, keys
        self._parts: list[_Part] = []

    def left_out(self) -> Iterator[list[Any]]:
        """The objects that no segment has."""
        for part in self._parts:
            if part.segment.digest is None:
                content = self._content(part.start, part.segment.count)
                yield from (content,) if self._keys is None else content
            elif part.outside:
                yield part.others()

    def run(self, old: list[Segment], nans: frozenset[int]) -> None:
        anchors = self._values if self._keys is None else self._keys
        last: Segment | None = None
        for before, start, end in _ranges(old, anchors):
            while start < end:
                self._store.check()
                count = end - start
                if before is None or count > before.count:
                    wanted = _wanted(before or last, len(anchors))
                    count = count if count <= 2 * wanted else wanted
                try:
                    part = self._part(start, count, before, nans)
                except Irregular:
                    part = _Part(Segment(count), start)
                    self.cut.types.add(object)
                last, before = part.segment, None
                last.anchor = tuple(map(id, anchors[start : start + _ANCHOR]))
                self._parts.append(part)
                self.cut.segments.append(last)
                self.cut.types |= part.records | _types_in(part.others())
                start += count

    def _content(self, start: int, count: int) -> Any:
        items = self._values[start : start + count]
        return items if self._keys is None else (self._keys[start : start + count], items)

    def _part(self, start: int, count: int, before: Segment | None, nans: frozenset[int]) -> _Part:
        content = self._content(start, count)
        items = content if self._keys is None else content[1]
        data, depth = None, None
        if before is not None and before.depth is not None and before.count == count:
            try:
                data = survey.dumps(content, {}, set())
            except Irregular:
                pass  # its new objects may be outside
            else:
                if xxh3_128_digest(data) == before.digest and not any(it in data for it in _NANS):
                    depth = before.depth
        if self._keys is not None and depth is None:
            survey.check_keys(content[0], nans)
        found = Survey(items, nans, depth=depth)
        if data is None or found.outside:
            data = survey.dumps(content, found.outside, found.records)
        segment = Segment(count, (), xxh3_128_digest(data), len(data), None, found.ids, None if found.outside else found.depth)
        if before is not None and before.digest == segment.digest and self._store.has(before.layout):
            segment.layout = before.layout
        keep = segment.layout is None and self._store.may_keep(len(data))
        return _Part(segment, start, found.outside, found.records, data if keep else None)

    def reduced(self) -> Any:
        state = [self._piece(part) for part in self._parts]
        cls = list if self._keys is None else type(self._container)
        return cls, (self._container.default_factory,) if cls is collections.defaultdict else (), state, None, None, fill

    def _piece(self, part: _Part) -> tuple[Any, Any]:
        segment = part.segment
        if segment.digest is None:
            return None, self._content(part.start, segment.count)
        outside = list(part.outside.values())
        if segment.layout is None:
            data, part.data = part.data, None
            if data is None:
                content = self._content(part.start, segment.count)
                try:  # a thread may have changed an item since the walk
                    data = survey.dumps(content, part.outside, part.records)
                except Irregular:
                    segment.digest, segment.depth, segment.ids = None, None, array("Q")
                    return None, content
                segment.digest = xxh3_128_digest(data)
            if len(data) < _INLINE:
                return data, outside
            segment.layout = self._store.chunks.put(data)
        return Stored.mark(segment.layout), outside


class Cutter:
    """Cuts the large containers of one look, each once."""

    def __init__(self, chunks: Chunks, check: Callable[[], None] | None = None) -> None:
        # No cutting refers back to the cutter: in a cycle, the copies of containers would outlive the look.
        self.store = Store(chunks, check)
        self._made: dict[int, tuple[Any, Cutting | None]] = {}

    def cut(self, container: Any, values: Callable[[], list[Any]] | None, nans: frozenset[int]) -> Cutting | None:
        """`values` gives those of an array in a new list. None when no segment comes of it."""
        if id(container) not in self._made:
            # One call copies it, so that no thread changes it meanwhile.
            copy: Any = values() if values is not None else container[:] if type(container) is list else dict(container)
            made = (
                Cutting(self.store, container, list(copy.values()), list(copy))
                if type(copy) is dict
                else Cutting(self.store, container, copy, None)
            )
            del copy  # the survey counts references
            old = _CUTS.get(id(container))
            made.run([] if old is None else old.segments, nans)
            self._made[id(container)] = container, made if any(it.digest is not None for it in made.cut.segments) else None
        return self._made[id(container)][1]

    def cuttings(self, containers: Iterable[int]) -> dict[int, Cutting]:
        """Of the containers with these identities."""
        return {key: made for key in containers if (made := self._made.get(key, (None, None))[1]) is not None}


class AsLoaded:
    """In place of a cutter, for the walk that follows a load. The next look cuts where the sender did, so that a small change sends a
    small delta from this host too."""

    class _Cutting:
        def __init__(self, filled: Filled) -> None:
            self.cut, self.left_out = Cut([Segment(len(items)) for items, _ in filled.segments], {object}), filled.left_out

    def cut(self, container: Any, _values: Any, _nans: Any) -> _Cutting | None:
        filled = FILLING.filled.get(id(container))
        return None if filled is None else self._Cutting(filled)


def _wanted(like: Segment | None, items: int) -> int:
    """How many items a new segment takes, if they are like those of another one."""
    if like is None:
        return _FIRST
    if not like.size:
        return _IRREGULAR
    each = like.size / like.count
    # With a power of two, a slightly changed copy of a container is cut at the same places.
    return 1 << max(0, int(min(max(each * items / _SEGMENTS, _SMALLEST), _LARGEST) / each).bit_length() - 1)


def _ranges(old: list[Segment], anchors: list[Any]) -> Iterator[tuple[Segment | None, int, int]]:
    """Where the items of each old segment are now, as far as that is easy to tell. The ranges cover the container in any case."""
    grown = len(anchors) - sum(it.count for it in old)
    start = border = shift = 0
    for segment, following in zip(old, old[1:]):
        border += segment.count
        shift = _shift(anchors, following.anchor, border, (shift, grown, 0))
        end = min(border + shift, len(anchors))
        if end > start:
            yield segment, start, end
            start = end
    yield old[-1] if old else None, start, len(anchors)


def _shift(anchors: list[Any], anchor: tuple[int, ...], border: int, likely: tuple[int, ...]) -> int:
    """How far the items that began at `border` have moved. The first of `likely`, if they are not found."""

    def is_at(shift: int) -> bool:
        return border + shift >= 0 and tuple(map(id, anchors[border + shift : border + shift + len(anchor)])) == anchor

    def near() -> Iterator[int]:
        low = max(0, border + likely[0] - _NEAR)
        yield from (at - border for at, it in enumerate(map(id, anchors[low : low + 2 * _NEAR]), low) if it == anchor[0])

    found = next(filter(is_at, likely), None)
    return next(filter(is_at, near()), likely[0]) if found is None else found


def _types_in(objects: Iterable[Any]) -> set[type]:
    """As `Cut.types`, for the outside objects of a segment."""
    work = list(objects)
    for it in islice(work, _IRREGULAR):
        kind: Any = type(it)
        if kind in (list, tuple, set, frozenset, dict) and len(it) < survey.MANY:
            work += (*it, *it.values()) if kind is dict else it
        elif not survey.is_value(kind):
            return {object}
    return {object} if len(work) > _IRREGULAR else set()
