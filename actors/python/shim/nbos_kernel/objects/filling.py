"""Loads the containers that travel in segments.

A standby gets the whole group after each small change. It takes the items of unchanged segments from the version that it replaces, as
long as no code can have touched them since they were loaded. They are private, so nothing else notices.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from xxhash import xxh3_128_digest

from nbos_kernel.objects import survey
from nbos_kernel.stored import stored

# The key of a group's heap among the contents of its segments.
_HEAP = b"heap"


@dataclass
class Filled:
    """A container that a load has filled. For each segment: its items, and its outside objects or None if it was in the stream."""

    container: Any
    segments: list[tuple[list[Any], list[Any] | None]] = field(default_factory=list)
    # The keys of a dictionary that were in the stream.
    keys: list[Any] = field(default_factory=list)

    def left_out(self) -> Iterator[list[Any]]:
        """The objects that no segment has."""
        yield self.keys
        yield from (items if outside is None else outside for items, outside in self.segments)


class Untouched:
    """The content of a group's segments as it was loaded, by the digests of their pickles."""

    def __init__(self) -> None:
        self.contents: dict[bytes, Any] = {}


class Filling:
    """The loads of this process."""

    def __init__(self) -> None:
        # Of the load at hand, by the identities of the containers.
        self.filled: dict[int, Filled] = {}
        # The heaps of the load at hand (``loading``).
        self.heaps: list[Any] = []
        # The makers of nodes keep here what many nodes of the load at hand need.
        self.made: dict[Any, Any] = {}
        self._old: dict[bytes, Any] = {}
        self._new: Untouched | None = None
        self._all: weakref.WeakSet[Untouched] = weakref.WeakSet()
        self._may_keep = True

    @contextmanager
    def group(self, replaced: Iterable[Untouched | None]) -> Iterator[Untouched]:
        """A group is loaded and walked inside. The group keeps what this gives."""
        for old in filter(None, replaced):
            self._old |= old.contents
            old.contents = {}
        self._new = Untouched()
        if self._may_keep:
            self._all.add(self._new)
        try:
            yield self._new
        finally:
            self.filled, self.heaps, self.made, self._old, self._new = {}, [], {}, {}, None

    def touched(self, *, goes_on: bool = False) -> None:
        """Code of the notebook runs or has run. `goes_on`: on a thread or in a task, also while groups are loaded."""
        self._may_keep = not goes_on
        if self._all:
            for it in self._all:
                it.contents = {}
            self._all.clear()

    def content(self, data: Any, outside: list[Any]) -> Any:
        if outside or self._new not in self._all:
            return survey.loads(data, outside)
        assert self._new is not None
        digest = xxh3_128_digest(data)
        content = self._new.contents[digest] = self._old.pop(digest, None) or survey.loads(data, outside)
        return content

    def old_heap(self) -> Any:
        """The untouched heap of the version that the load at hand replaces, or None."""
        return self._old.pop(_HEAP, None)

    def keep_heap(self) -> None:
        """No code of a class has run in the load at hand, which could have changed its heap."""
        if self.heaps and self._new is not None and self._new in self._all:
            self._new.contents[_HEAP] = self.heaps[0]

    def moved(self, elements: list[Any], array: Any) -> None:
        """A list has only brought the elements of an array."""
        if id(elements) in self.filled:
            self.filled[id(array)] = self.filled[id(elements)]


FILLING = Filling()


@stored("rebuild.fill_segments")
def fill(container: Any, pieces: list[tuple[Any, Any]]) -> None:
    """A piece is the pickle of a segment and its outside objects, or None and the content itself: items, or keys and values."""
    filled = FILLING.filled[id(container)] = Filled(container)
    for data, rest in pieces:
        content = rest if data is None else FILLING.content(data, rest)
        if type(container) is list:
            container += content
        else:
            dict.update(container, zip(*content))
            filled.keys += content[0] if data is None else ()
        filled.segments.append((content if type(container) is list else content[1], None if data is None else rest))
