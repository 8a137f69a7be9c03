"""A library's function empties a cache only in the process in which it runs. Another process may have filled that cache earlier.

So a process that receives an option reads the byte code of its setters, and repeats their *resets*. A call that a cell makes for its
resets alone, such as ``clear_caches()``, is counted in a place of its own.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Collection, Iterable, Iterator
from contextvars import ContextVar
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import weak_tables
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.settings import verdicts, writers
from nbos_kernel.internal.settings.census import Change, Row
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import holders, statements
from nbos_kernel.settings.holders import ATTRIBUTE, CALLS, CELL, Path

CLEAR = "cache_clear"
_NEW_TABLES = frozenset({"BUILD_MAP", "BUILD_LIST"})
# This value of a reset means that it empties a table.
_EMPTY = object()

# The name of a cache, and the value that it gets: None, MISSING or `_EMPTY`.
_Reset = tuple[str, Any]


def counted(callee: Any, owner: Any) -> Iterator[Change]:
    """A cell has called this function of a module or class for its effect. An `owner` that is a cached function was cleared."""
    is_cleared = type(owner) is holders.CACHED
    for function in () if Context.has_older_nodes else holders.functions_of(owner if is_cleared else callee)[-1:]:
        holder = owner if is_a(owner, type) else sys.modules.get(function.__module__)
        key = f"{function.__name__}.{CLEAR}()" if is_cleared else f"{function.__name__}()"
        is_for_effect = is_cleared or statements.returns_nothing(function.__code__)
        if is_for_effect and (path := holders.path_of(holder)) is not None and any(_caches([holder], _of_call(holder, key))):
            before = holders.get(holder, CALLS, key)
            holders.put(holder, CALLS, key, now := 1 if before is MISSING else before + 1)
            yield Change(path, holder, CALLS, key, before, now)


def put(place: tuple[Path, Any, str, Any], value: Any, members: Collection[Any], rows: dict[int, Row]) -> None:
    """As `holders.put`, for a path with its holder, way and key. The places of the `members` travel themselves, so they are left alone."""
    path, holder, how, key = place
    before = holders.get(holder, how, key)
    holders.put(holder, how, key, value)
    if before is not MISSING and holders.is_same(how, before, value):
        return
    if type(before) is ContextVar and ((row := rows.get(id(before))) is None or row.anchor is not None):
        # The context would keep the earlier copy beside the new one, and a library may look for its variables there by name.
        holders.put(before, holders.CONTEXT, None, MISSING)
    owners, names = [sys.modules[path[0]]], []
    for step, name in (*path[1], (how, key)):
        if step in (ATTRIBUTE, CELL):
            names.append(name if step == ATTRIBUTE else owners[-1].__code__.co_freevars[name])
        owners.append(holders.get(owners[-1], step, name))
    homes = _homes(owners := owners[:-1])
    resets = _of_call(holder, key) if how == CALLS else _of_setters(homes, tuple(names), is_table=how not in (ATTRIBUTE, CELL))
    for owner, it, where, constant in list(_caches(owners, resets)):
        if type(it) is holders.CACHED:
            it.cache_clear()
        elif any(member.holder is it or (member.holder is owner and (member.how, member.key) == where) for member in members):
            continue
        elif constant is not _EMPTY:
            holders.put(owner, *where, constant)
        elif id(type(it)) in weak_tables.CLASSES or holders.container_of(type(it)):
            # A setter that empties a table from the import also fills it again, which is not repeated here.
            if (row := rows.get(id(it))) is None or row.anchor is not None or not row.began_filled:
                it.clear()


def _caches(owners: list[Any], resets: Iterable[_Reset]) -> Iterator[tuple[Any, Any, tuple[str, Any], Any]]:
    """Each cache comes with its owner, its way and key there, and its value. A setter may also reset options, which are left out."""
    homes = _homes(owners)
    for name, constant in resets:
        is_filled = constant is not MISSING and bool(writers.of(homes, name, is_table=False).fillers)
        is_filled |= constant is _EMPTY and (verdicts.is_named_as_cache(name) or bool(_fillers(homes, name)))
        for owner in (*owners, *filter(None, map(sys.modules.get, homes))):
            cells = owner.__code__.co_freevars if type(owner) is FunctionType else ()
            how, key = (CELL, cells.index(name)) if name in cells else (ATTRIBUTE, name)
            of_class = next((vars(it)[name] for it in type(owner).__mro__ if name in vars(it)), None)
            it = of_class if type(of_class) is holders.CACHED else holders.get(owner, how, key)
            if type(it) is holders.CACHED or ((is_filled or type(of_class) is functools.cached_property) and it is not MISSING):
                yield owner, it, (how, key), constant


def _homes(owners: list[Any]) -> tuple[str, ...]:
    """The modules with the code of these holders."""
    found = []
    for it in owners:
        if is_a(it, ModuleType, FunctionType):
            found.append((it.__globals__ if type(it) is FunctionType else vars(it)).get("__name__", ""))
        else:
            found += [module_name(cls) for cls in (it if is_a(it, type) else type(it)).__mro__ if module_name(cls) != "builtins"]
    return tuple(dict.fromkeys(found))


def _of_call(holder: Any, key: str) -> list[_Reset]:
    name, _, method = key.removesuffix("()").partition(".")
    functions = holders.functions_of(holders.get(holder, ATTRIBUTE, name))
    return [(name, _EMPTY)] if method else _with_helpers([it.__code__ for it in functions[-1:]], _homes([holder]))


@functools.lru_cache(maxsize=1024)
def _of_setters(homes: tuple[str, ...], names: tuple[str, ...], *, is_table: bool) -> list[_Reset]:
    """The resets in the setters of the last name, and in their callers that reach it by the earlier names."""
    setters, codes = set[str](), list[CodeType]()
    for name in reversed(names):
        found = writers.of(homes, name, is_table=is_table)
        wanted = found.setters if is_table else found.takers
        new = [it for it in writers.users(homes, name) if it.co_name in wanted or not setters.isdisjoint(it.co_names)]
        codes += [it for it in new if it.co_name != "__init__"]
        setters, is_table = {it.co_name for it in codes}, True
    return [it for it in _with_helpers(codes, homes) if it[0] not in names]


def _with_helpers(codes: list[CodeType], homes: tuple[str, ...]) -> list[_Reset]:
    called = {name for it in codes for name in it.co_names} - {"__init__"}
    helpers = [it for home in homes for it in writers.codes_of(home) if it.co_name in called and statements.returns_nothing(it)]
    resets = ((code, it) for code in dict.fromkeys(codes + helpers) for it in _resets_in(code))
    # A function that fills a cache may first empty it, but only at some times.
    return [it for code, it in resets if code.co_name not in _fillers(homes, it[0])]


def _fillers(homes: tuple[str, ...], name: str) -> set[str]:
    return writers.of(homes, name, is_table=True).fillers | writers.of(homes, name, is_table=False).fillers


def _resets_in(code: CodeType) -> Iterator[_Reset]:
    steps = statements.steps_of(code)
    for at, step in enumerate(steps):
        method = step.argval if step.opname in ("LOAD_ATTR", "LOAD_METHOD") and type(steps[at - 1].argval) is str else None
        if method in ("clear", CLEAR):
            yield steps[at - 1].argval, _EMPTY
        elif method == "pop" and steps[at - 1].argval == "__dict__" and steps[at + 1].opname == "LOAD_CONST":
            yield str(steps[at + 1].argval), MISSING
        elif step.opname == "DELETE_ATTR":
            yield step.argval, MISSING
        elif step.opname in writers.STORES:
            value = steps[at - 1 - (step.opname == "STORE_ATTR")]
            if value.opname in _NEW_TABLES and not value.arg:
                yield step.argval, _EMPTY
            elif value.opname == "LOAD_CONST" and value.argval is None:  # a truth value could say that work is done
                yield step.argval, None
