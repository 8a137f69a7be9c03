"""Loads iterators at their positions. A container whose items lead back to its iterator is filled only after that iterator is made."""

from __future__ import annotations

import ctypes
import itertools
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from nbos_kernel.stored import stored

# Each iterator of the running load stands with the size that its source had, and with the arguments that made it.
_MADE: list[tuple[Any, int, Callable[[Any], Any], Any, int]] = []


@stored("rebuild.iterator_at")
def iterator_at(start: Callable[[Any], Any], source: Any, position: int) -> Any:
    """The position is an index for a list or tuple, and else the number of steps. A pickle hook may use the iterator at once."""
    _MADE.append((made := _advanced(start(source), position), _size(start, source), start, source, position))
    return made


def _advanced(iterator: Any, position: int) -> Any:
    if hasattr(iterator, "__setstate__"):
        iterator.__setstate__(position)
    else:
        deque(itertools.islice(iterator, max(position, 0)), 0)
    return iterator


def _size(start: Callable[[Any], Any], source: Any) -> int:
    """The ``__len__`` of a subclass may need attributes that are not loaded yet."""
    base: Any = getattr(start, "__objclass__", type(source))
    return int(base.__len__(source))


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
    first = len(_MADE)
    try:
        yield
        for made, size, start, source, position in _MADE[first:]:
            if size != _size(start, source):
                _exchange(made, _advanced(start(source), position))
    finally:
        del _MADE[first:]


def _exchange(*pair: Any) -> None:
    """Two iterators of one built-in type exchange all fields. No Python code runs between the writes, so the counts stay right."""
    fields = [(ctypes.c_char * (type(it).__basicsize__ - object.__basicsize__)).from_address(id(it) + object.__basicsize__) for it in pair]
    list(map(setattr, fields, ("raw", "raw"), (fields[1].raw, fields[0].raw)))
