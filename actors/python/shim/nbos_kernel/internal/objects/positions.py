"""Iterators get their positions at the end of a load. Before that, a container whose items lead back to its iterator is still empty."""

from __future__ import annotations

import ctypes
import itertools
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from nbos_kernel.stored import stored

_WAITING: list[tuple[Any, Callable[[Any], Any], Any, int]] = []


@stored("rebuild.iterator_at")
def iterator_at(start: Callable[[Any], Any], source: Any, position: int) -> Any:
    """The position is an index for a list or tuple, and else the number of steps."""
    _WAITING.append((made := start(source), start, source, position))
    return made


@stored("rebuild.Begun")
class Begun:
    """Passes an iterator to `zip` and the like without a call of its ``__iter__``, which often starts it again."""

    def __init__(self, iterator: Any) -> None:
        self._iterator = iterator

    def __iter__(self) -> Any:
        return self._iterator


@contextmanager
def set_afterwards() -> Iterator[None]:
    """A load can lie inside another one."""
    first = len(_WAITING)
    try:
        yield
        for made, start, source, position in _WAITING[first:]:
            if hasattr(made, "__setstate__"):
                made.__setstate__(position)
            else:
                deque(itertools.islice(right := start(source), max(position, 0)), 0)
                _exchange(made, right)
    finally:
        del _WAITING[first:]


def _exchange(*pair: Any) -> None:
    """Two iterators of one built-in type exchange all fields. No Python code runs between the writes, so the counts stay right."""
    fields = [(ctypes.c_char * (type(it).__basicsize__ - object.__basicsize__)).from_address(id(it) + object.__basicsize__) for it in pair]
    list(map(setattr, fields, ("raw", "raw"), (fields[1].raw, fields[0].raw)))
