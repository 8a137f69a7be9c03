"""Variables that name a part of another variable's compiled object.

A part keeps its owner alive, so its memory has the owner's address. If its pickle leaves the owner out, the copies would be separate.
"""

from __future__ import annotations

import ctypes
import functools
import gc
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.objects import layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of

# A search follows so many parts of parts.
_MOST = 16
# The levels of containers in a reduce value in which another object is looked for.
_LEVELS = 4


def words_of(obj: Any) -> list[int]:
    """The fields of a compiled object. They are only compared, because any of them may be no address."""
    count = (type(obj).__basicsize__ - object.__basicsize__) // ctypes.sizeof(ctypes.c_size_t)
    return list((ctypes.c_size_t * count).from_address(id(obj) + object.__basicsize__))


def owners(part: Any, candidates: Iterable[Any]) -> list[Any]:
    """The candidates of its library to which compiled code of this object refers, also through other parts."""
    library = _library(part)
    if library is None:
        return []
    chain, addresses = [part], set[int]()
    for it in chain:
        hidden = set(words_of(it)).difference(map(id, instances.all_attributes(it).values()), addresses)
        addresses |= hidden
        chain += [other for other in gc.get_referents(it) if id(other) in hidden and _library(other) == library][: _MOST - len(chain)]
    return [it for it in list(candidates) if id(it) in addresses and it is not part and _library(it) == library]


def inseparable(variables: dict[str, Any]) -> dict[str, str]:
    """The variables of a group that have to stay here together, each with the reason."""
    found = {}
    for name, part in variables.items():
        for owner in owners(part, variables.values()):
            with suppress(Exception):  # an object without a pickle is pinned by itself
                if not _gives(part, owner) and not _gives(owner, part):
                    names = [other for other, it in variables.items() if it is owner]
                    found.update(dict.fromkeys((name, *names), f"'{name}' is a part of '{names[0]}', and their copies would be separate"))
    return found


def _gives(obj: Any, other: Any) -> bool:
    """Whether the pickle of one object has the other, or a part of it."""
    return any(it is other or owners(it, (other,)) for it in pickle_hooks.contents(obj.__reduce_ex__(5), _LEVELS))


def _library(obj: Any) -> str | None:
    cls: Any = type(obj)
    return _library_of_compiled(cls)


@functools.lru_cache(maxsize=4096)
def _library_of_compiled(cls: Any) -> str | None:
    """None for a class of Python, one with a kind, and one whose own hash shows that its instances cannot change."""
    library = library_of(cls)
    if library is None or issubclass(cls, type) or known(cls).reduce or cls.__hash__ not in (None, object.__hash__):
        return None
    return None if layouts.is_only_attributes(cls) or cls.__itemsize__ else library
