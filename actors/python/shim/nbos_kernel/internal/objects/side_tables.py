"""A library's class may keep data about its instances outside them, in a ``WeakKeyDictionary`` that a descriptor or a method uses.

An instance's entries in these *side tables* count as its attributes.
"""

from __future__ import annotations

import re
import sys
import weakref
from collections.abc import Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.objects.bytecode import code_names
from nbos_kernel.objects.classify import defines, is_notebook_class
from nbos_kernel.objects.libraries import library_of

# A class or a module, and the attributes that lead from there to a table.
Place = tuple[Any, ...]

_TABLE = weakref.WeakKeyDictionary
_CACHE = re.compile(r"cache|memo(?!ry)|(?<![a-z])r?lock|mutex", re.IGNORECASE)


@by_class.cached
def of(cls: Any) -> tuple[Place, ...]:
    """A class with a hash of its own has none, because an entry might belong to an equal object."""
    if not cls.__weakrefoffset__ or issubclass(cls, type) or any("__hash__" in vars(it) for it in cls.__mro__[:-1]):
        return ()
    return tuple(place for base in cls.__mro__ for place in _of_base(base))


@by_class.cached
def _of_base(cls: type) -> list[Place]:
    if library_of(cls) is None or is_notebook_class(cls):
        return []
    return [it for it in (*_in_class(cls), *_in_module(cls)) if not _CACHE.search(" ".join(map(str, it[1:])))]


def _in_class(cls: type) -> Iterator[Place]:
    for name, member in list(vars(cls).items()):
        kind: Any = type(member)
        if kind is _TABLE:
            yield cls, name
        elif kind is not FunctionType and defines(kind, "__get__") and not _CACHE.search(kind.__name__):
            yield from ((cls, name, key) for key, it in _attributes(member).items() if type(it) is _TABLE)


def _in_module(cls: type) -> Iterator[Place]:
    home = sys.modules.get(by_class.module_name(cls))
    if tables := [name for name, it in _attributes(home).items() if type(it) is _TABLE]:
        named: set[str] = set()
        for member in list(vars(cls).values()):
            for function in (member.fget, member.fset) if type(member) is property else (member,):
                if type(function) is FunctionType:
                    code_names(function.__code__, named)
        yield from ((home, name) for name in tables if name in named)


def _attributes(holder: Any) -> dict[str, Any]:
    try:
        return dict(object.__getattribute__(holder, "__dict__"))
    except (AttributeError, TypeError):
        return {}


def _table(place: Place) -> Any:
    """None if this version of the library has none there."""
    found, *names = place
    with suppress(KeyError, TypeError):
        for name in names:
            found = vars(found)[name]
    return found if type(found) is _TABLE else None


def entries(obj: Any) -> list[tuple[Place, Any]]:
    return [(place, table[obj]) for place in of(type(obj)) if (table := _table(place)) is not None and obj in table]


def put(obj: Any, found: list[tuple[Place, Any]]) -> None:
    for place, value in found:
        if (table := _table(place)) is not None:
            table[obj] = value
