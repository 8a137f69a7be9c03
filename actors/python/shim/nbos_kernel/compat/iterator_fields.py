"""Python 3.14 pickles nothing of ``itertools``, and earlier versions neither `pairwise` nor `batched`.

Most of these iterators consist of objects and numbers, which are read from their memory.
"""

from __future__ import annotations

import ctypes
import gc
import itertools
import operator
import sys
from typing import Any

# These arguments make a new one. The other classes have arrays or borrowed references.
_NEW: dict[str, tuple[Any, ...]] = {
    **dict.fromkeys(("accumulate", "chain", "cycle", "pairwise", "repeat"), ((),)),
    **dict.fromkeys(("compress", "dropwhile", "filterfalse", "starmap", "takewhile"), ((), ())),
    **dict.fromkeys(("batched", "islice"), ((), 1)),
}
_IS_KNOWN = sys.implementation.name == "cpython" and (3, 11) <= sys.version_info < (3, 16)
CLASSES = frozenset(it for name, it in vars(itertools).items() if _IS_KNOWN and name in _NEW and "__reduce__" not in vars(it))

# A field is an object with its `_sort`, a number, or None if it is as in a new iterator, such as the address of its module's state.
Field = tuple[Any, str] | int | None


def read(iterator: Any) -> list[Field]:
    fields, usual = _fields(iterator), _fields(_new(type(iterator)))
    return [None if type(it) is type(other) is int and it == other else it for it, other in zip(fields, usual)]


def make(cls: Any, minor: int, fields: list[Field]) -> Any:
    """The interpreter does not check the types of these objects, so this does."""
    if minor != sys.version_info.minor:
        raise RuntimeError("the iterator was begun by another version of Python")
    if any(type(it) is tuple and it[1] not in ("", _sort(it[0])) for it in fields):
        raise TypeError("a part of the iterator was loaded as an object of another type")
    made = _new(cls)
    for at, (old, new) in enumerate(zip(_fields(made), fields, strict=True)):
        if isinstance(new, tuple):
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(new[0]))
        if new is not None:
            _words(made)[at] = id(new[0]) if isinstance(new, tuple) else new
        if isinstance(old, tuple):
            ctypes.pythonapi.Py_DecRef(ctypes.py_object(old[0]))
    return made


def _new(cls: Any) -> Any:
    return cls(*_NEW[cls.__name__])


def _fields(iterator: Any) -> list[Field]:
    """No thread can run between the two readings, because one call makes both."""
    held, words = map(vars(operator)["call"], (gc.get_referents, list), (iterator, _words(iterator)))
    objects = {id(it): (it, _sort(it)) for it in held}
    return [objects.get(it, it) for it in words]


def _words(iterator: Any) -> Any:
    count = (type(iterator).__basicsize__ - object.__basicsize__) // ctypes.sizeof(ctypes.c_ssize_t)
    return (ctypes.c_ssize_t * count).from_address(id(iterator) + object.__basicsize__)


def _sort(it: Any) -> str:
    cls = type(it)
    return cls.__name__ if cls in (list, tuple) else "iterator" * any("__next__" in vars(base) for base in cls.__mro__)
