"""A library may keep data about its objects outside them: in a table with weak keys, a weak set of instances, or a weak table by `id`.

An instance's entries in these *side tables* count as its attributes. The tables near its class are candidates, and their content decides.
"""

from __future__ import annotations

import functools
import sys
import weakref
from collections.abc import Iterator, Mapping
from types import FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import by_class, weak_tables
from nbos_kernel.internal.objects.covered import parts_of
from nbos_kernel.objects.classify import ATOMS, is_a, is_derived, is_notebook_class
from nbos_kernel.objects.libraries import library_of

# A class or a module, and the names that lead from there to a table.
Place = tuple[Any, ...]

# The steps from a class to a table: a member, the function of a property, and the closures of two decorators.
_STEPS = 4


@by_class.cached
def of(cls: Any) -> tuple[Place, ...]:
    """The candidates. A class with its own equality has only tables by `id`, because another entry might belong to an equal object."""
    if not cls.__weakrefoffset__ or issubclass(cls, type):
        return ()
    has_equality = any("__eq__" in vars(it) for it in cls.__mro__[:-1])
    found: dict[int, Place] = {}
    for base in (*cls.__mro__, *type(cls).__mro__):
        for place in _of_base(base):
            if (table := _table(place)) is not None and (type(table) is weak_tables.BY_VALUE or not has_equality):
                found.setdefault(id(table), place)
    return tuple(it for it in found.values() if not is_derived(" ".join(it[1:])))


def near(cls: type) -> list[Any]:
    """The weak tables near a class, also those that are named like caches."""
    return [_table(place) for base in cls.__mro__ for place in _of_base(base)]


@by_class.cached
def _of_base(cls: type) -> list[Place]:
    if (library := library_of(cls)) is None or is_notebook_class(cls):
        return []
    members = {name: it for name, it in parts_of(cls).items() if not is_derived(type(it).__name__)}
    return [*_below((cls,), members, _STEPS, library), *_near(by_class.module_name(cls), library)]


@functools.lru_cache(maxsize=1024)
def _near(module: str, library: str) -> list[Place]:
    """The tables of a module, and of the library's modules from which it has imported something."""
    homes = {module} | {_home(it) for it in list(parts_of(sys.modules.get(module)).values()) if _is_of(it, library)}
    return [place for home in sorted(homes, key=lambda it: (it != module, it)) for place in _in_module(home, library)]


@functools.lru_cache(maxsize=4096)
def _in_module(name: str, library: str) -> list[Place]:
    module = sys.modules.get(name)
    own = {key: it for key, it in dict(parts_of(module)).items() if not is_a(it, type, FunctionType) or _home(it) == name}
    return list(_below((module,), own, 2, library))


def _below(place: Place, parts: Mapping[str, Any], steps: int, library: str) -> Iterator[Place]:
    for name, it in list(parts.items()):
        if type(name) is not str:
            continue
        if id(type(it)) in weak_tables.CLASSES:
            yield *place, name
        elif steps > 1 and (it.__closure__ if type(it) is FunctionType else _leads_on(it, library, is_global=is_a(place[0], ModuleType))):
            yield from _below((*place, name), parts_of(it), steps - 1, library)


def _leads_on(it: Any, library: str, *, is_global: bool) -> bool:
    if type(it) in ATOMS or is_a(it, ModuleType) or (is_a(it, type) and not is_global):
        return False
    return is_a(it, property, classmethod, staticmethod) or _is_of(it, library)


def _is_of(it: Any, library: str) -> bool:
    return _home(it).partition(".")[0].lstrip("_") == library.lstrip("_")


def _home(it: Any) -> str:
    if type(it) is FunctionType or is_a(it, ModuleType):
        return str((it.__globals__ if type(it) is FunctionType else parts_of(it)).get("__name__"))
    return str(by_class.module_name(it if is_a(it, type) else type(it)))


def _table(place: Place) -> Any:
    """None if this version of the library has none there."""
    found, *names = place
    for name in names:
        found = parts_of(found).get(name)
    return found if id(type(found)) in weak_tables.CLASSES else None


def are_used(cls: Any) -> bool:
    """Whether an instance has an entry now. Only then does the scanner leave the class to Python."""
    return any(id(cls) in map(id, map(type, _members(table))) for table in map(_table, of(cls)) if table is not None)


def _members(table: Any) -> Iterator[Any]:
    if type(table) is weak_tables.BY_VALUE:
        return (obj for it in table.valuerefs() if type(it.key) is int and it.key == id(obj := it()))
    return map(weakref.ref.__call__, list(table.data))


def entries(obj: Any) -> list[tuple[Place, Any]]:
    found: list[tuple[Place, Any]] = []
    for place in of(type(obj)) if weakref.getweakrefcount(obj) else ():
        if (table := _table(place)) is not None and _has(table, obj):
            found.append((place, table[obj] if type(table) is weak_tables.BY_KEY else None))
    return found


def _has(table: Any, obj: Any) -> bool:
    try:
        return table.get(id(obj)) is obj if type(table) is weak_tables.BY_VALUE else obj in table
    except Exception:  # noqa: BLE001 - the class may have its own hash
        return False


def put(obj: Any, found: list[tuple[Place, Any]]) -> None:
    for place, value in found:
        if type(table := _table(place)) is weak_tables.SET:
            table.add(obj)
        elif type(table) is weak_tables.BY_VALUE:
            table[id(obj)] = obj
        elif table is not None:
            table[obj] = value
