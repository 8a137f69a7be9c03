"""Objects that a library's factory hands out again while they live, from a ``WeakValueDictionary``.

The copy takes the original's place in that table, because identity can matter: Python subtracts two times by the wall clock only if
they have the very same zone. A library may also take the next free id from such a table.
"""

from __future__ import annotations

import functools
import sys
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from nbos_kernel.internal.objects import side_tables
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.objects.weak_tables import is_name
from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects import rebuild
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings import holders
from nbos_kernel.stored import stored


def with_entry(obj: Any, reduced: Any, made: dict[Any, Any]) -> Any:
    """Extends the reduce value of an object that has weak references. `made` keeps the tables for one capture."""
    keys = [it.key for it in weakref.getweakrefs(obj) if type(it) is weakref.KeyedRef and is_name(it.key)]
    # The object's own class may be the notebook's, or one that a factory has derived.
    if not keys or (home := next(map(module_name, filter(library_of, type(obj).__mro__)), None)) is None:
        return reduced
    tables = {id(table): (path, table) for path, table in _tables(home, made)}
    if sum(table.get(key) is obj for _, table in tables.values() for key in keys) < len(keys):
        tables = {id(it()): (path, it()) for path, it in _of_package(home.partition(".")[0], len(sys.modules)) if it() is not None} | tables
    entries = [(path, key) for path, table in tables.values() for key in keys if table.get(key) is obj]
    return _extended(reduced, entries, enter)


def with_side_entries(obj: Any, reduced: Any) -> Any:
    """Extends the reduce value by the object's entries in ``side_tables``."""
    return _extended(reduced, side_tables.entries(obj), enter_as_key)


def _extended(reduced: Any, entries: list[Any], finish: Callable[[Any, Any], None]) -> Any:
    if not entries or type(reduced) is not tuple or reduced[0] is rebuild.pinned or rebuild.Context.has_older_nodes:
        return reduced
    make, arguments, state, items, pairs, fill = (*reduced, None, None, None, None)[:6]
    return make, arguments, (fill, state, entries), items, pairs, finish


def entries_of_class(cls: type) -> list[tuple[holders.Path, Any]]:
    """A library may keep the class that it has made for ``Box[int]`` under a tuple of the generic class and its arguments."""
    keys = [it.key for it in weakref.getweakrefs(cls) if type(it) is weakref.KeyedRef and type(it.key) is tuple and _is_of_types(it.key)]
    if not keys or rebuild.Context.has_older_nodes:
        return []
    packages = filter(None, dict.fromkeys(map(library_of, cls.__mro__)))
    tables = [(path, it()) for package in packages for path, it in _of_package(package, len(sys.modules))]
    return [(path, key) for path, table in tables for key in keys if table is not None and table.get(key) is cls]


def _is_of_types(key: Any) -> bool:
    if type(key) is tuple:
        return all(map(_is_of_types, key))
    return key is None or is_a(key, type) or module_name(type(key)) in ("typing", "types") or is_name(key)


def _tables(module: str, made: dict[Any, Any]) -> list[tuple[holders.Path, Any]]:
    """The weak tables of a module and of the packages above it, also those in their classes and objects."""
    if (_tables, module) not in made:
        above = _tables(module.rpartition(".")[0], made) if "." in module else []
        made[_tables, module] = [*above, *_in_module(module)]
    return list(made[_tables, module])


@functools.lru_cache(maxsize=64)
def _of_package(package: str, _modules: int) -> list[tuple[holders.Path, Any]]:
    """Weak references to all its weak tables. The search is too slow for each capture, so it is repeated only after an import."""
    homes = [it for it in list(sys.modules) if type(it) is str and it.partition(".")[0] == package]
    return [(path, weakref.ref(table)) for home in sorted(homes, reverse=True) for path, table in _in_module(home)]


def _in_module(module: str) -> Iterator[tuple[holders.Path, Any]]:
    for name, value in list(holders.attributes(sys.modules.get(module)).items()):
        if weakref.WeakValueDictionary in map(type, (value, *holders.attributes(value).values())):
            path = holders.below((module, ()), holders.ATTRIBUTE, name)
            places = [(holders.below(path, holders.ATTRIBUTE, key), it) for key, it in list(holders.attributes(value).items())]
            yield from (it for it in ((path, value), *places) if type(it[1]) is weakref.WeakValueDictionary)


@stored("rebuild.enter")
def enter(obj: Any, whole: tuple[Any, Any, list[tuple[holders.Path, Any]]]) -> None:
    fill, state, entries = whole
    set_whole(obj, (fill if state is not None else None, state, {}))
    put(obj, entries)


@stored("rebuild.enter_as_key")
def enter_as_key(obj: Any, whole: tuple[Any, Any, list[tuple[side_tables.Place, Any]]]) -> None:
    fill, state, entries = whole
    set_whole(obj, (fill if state is not None else None, state, {}))
    side_tables.put(obj, entries)


def put(obj: Any, entries: list[tuple[holders.Path, Any]]) -> None:
    for path, key in entries:
        with suppress(LookupError):  # another version of the library
            holders.find(path)[key] = obj
