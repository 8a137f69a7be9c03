"""Objects that a library's factory hands out again while they live, from a ``WeakValueDictionary``.

The copy takes the original's place in that table, because identity can matter: Python subtracts two times by the wall clock only if
they have the very same zone.
"""

from __future__ import annotations

import sys
import weakref
from contextlib import suppress
from typing import Any

from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings import holders
from nbos_kernel.stored import stored


def with_entry(obj: Any, reduced: Any, made: dict[Any, Any]) -> Any:
    """Extends the reduce value of an object that has weak references. `made` keeps the tables for one capture."""
    keys = [it.key for it in weakref.getweakrefs(obj) if type(it) is weakref.KeyedRef and _is_name(it.key)]
    if not keys or type(reduced) is not tuple or reduced[0] is rebuild.pinned or not library_of(obj) or rebuild.Context.has_older_nodes:
        return reduced
    entries = [(path, key) for path, table in _tables(type(obj).__module__, made) for key in keys if table.get(key) is obj]
    make, arguments, state, items, pairs, fill = (*reduced, None, None, None, None)[:6]
    return (make, arguments, (fill, state, entries), items, pairs, enter) if entries else reduced


def _is_name(key: Any) -> bool:
    """A number may be an address or a count of one process."""
    return type(key) is str or (type(key) is tuple and str in map(type, key) and ATOMS.issuperset(map(type, key)))


def _tables(module: str, made: dict[Any, Any]) -> list[tuple[holders.Path, Any]]:
    """The weak tables of a module and of the packages above it, also those in their classes and objects."""
    if (_tables, module) not in made:
        found = made[_tables, module] = _tables(module.rpartition(".")[0], made) if "." in module else []
        for name, value in list(holders.attributes(sys.modules.get(module)).items()):
            if weakref.WeakValueDictionary in map(type, (value, *holders.attributes(value).values())):
                path = holders.below((module, ()), holders.ATTRIBUTE, name)
                places = [(holders.below(path, holders.ATTRIBUTE, key), it) for key, it in list(holders.attributes(value).items())]
                found += [it for it in ((path, value), *places) if type(it[1]) is weakref.WeakValueDictionary]
    return list(made[_tables, module])


@stored("rebuild.enter")
def enter(obj: Any, whole: tuple[Any, Any, list[tuple[holders.Path, Any]]]) -> None:
    fill, state, entries = whole
    set_whole(obj, (fill if state is not None else None, state, {}))
    for path, key in entries:
        with suppress(LookupError):  # another version of the library
            holders.find(path)[key] = obj
