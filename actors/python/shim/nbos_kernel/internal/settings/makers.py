"""Finds the *makers* to which a statement leads: functions of a library that make an object on demand, keep it, and return it.

`calls` reports their results to the census, before the rest of the statement can change them.
"""

from __future__ import annotations

import dis
import functools
import sys
from collections.abc import Callable, Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.settings import leads, verdicts
from nbos_kernel.internal.settings.own_code import Piece
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings import holders, statements

# A function with more names does more than to hand out an object.
_SHORT = 25
# One search reads so many functions at most.
_MOST = 40
_LOOPS = frozenset(it for name, it in dis.opmap.items() if name in ("FOR_ITER", "JUMP_ABSOLUTE") or "BACKWARD" in name)
_STORES = frozenset(dis.opmap[it] for it in ("STORE_GLOBAL", "STORE_ATTR", "STORE_SUBSCR", "STORE_DEREF"))


def reached(pieces: list[Piece], is_observed: Callable[[Any], bool]) -> list[CodeType]:
    """A loop without calls is slow under a profile function and never uses up its events. So beside a loop, only named makers count."""
    work = [it for code, space, _ in pieces for it in _named(code, space, None, is_observed)]
    goes_on = all(_LOOPS.isdisjoint(it.code.co_code[::2]) for it in pieces)
    found, seen, named = [], set[int](), {id(it) for it, _ in work if goes_on}
    for member, owner in work:
        is_waiting = type(member) is functools.cached_property or (type(member) is holders.CACHED and _may_make(member, named))
        for function in holders.functions_of(member.func if type(member) is functools.cached_property else member):
            if len(seen) < _MOST and id(code := function.__code__) not in seen and library_of(function) is not None:
                seen.add(id(code))
                is_short = len(code.co_names) <= _SHORT
                found += [code] if is_waiting or (is_short and _fills(function, owner)) else []
                work += _named(code, function.__globals__, owner, is_observed) if is_short and goes_on else ()
    return found


def _may_make(cached: Any, named: set[int]) -> bool:
    """A cached function with parameters counts only if it is `named`, or names a class of objects that can change."""
    if holders.keeps_result(cached):
        return not cached.cache_info().currsize
    functions = holders.functions_of(cached)[:1] if leads.may_keep_objects(cached) else ()
    short = [it for it in functions if len(it.__code__.co_names) <= _SHORT]
    values: Iterator[Any] = (it.__globals__.get(name) for it in short for name in it.__code__.co_names)
    return id(cached) in named or any(is_a(it, type) and holders.holds(it) and not holders.is_value(it) for it in values)


def called_by(roots: list[tuple[Any, Any]], is_observed: Callable[[Any], bool]) -> set[CodeType]:
    """The nearest code of libraries to which these functions and classes lead. Each comes with its owner, as from `_named`."""
    work, found = list(roots), set[CodeType]()
    for member, owner in work:
        work += [(_member(member, "__init__"), member)] if is_a(member, type) else ()
        for function in holders.functions_of(member):
            if len(found) < 2 * _MOST and (code := function.__code__) not in found and library_of(function) is not None:
                found.add(code)
                work += _named(code, function.__globals__, owner, is_observed)
                work += [(it, None) for it in map(function.__globals__.get, code.co_names) if is_a(it, type)]
    return found


def _named(code: CodeType, space: dict[str, Any], owner: Any, is_observed: Callable[[Any], bool]) -> Iterator[tuple[Any, Any]]:
    """The values that the code's names can stand for, each with the class or object that has it."""
    work, seen = [(owner, None), *((space.get(it, sys.modules.get(it)), None) for it in code.co_names)], set[int]()
    for it, above in work:
        if type(it) in ATOMS or id(it) in seen:
            continue
        seen.add(id(it))
        if not is_observed(it) or type(it) in (FunctionType, holders.CACHED):
            yield it, above
        elif is_a(it, ModuleType):
            work += [(holders.attributes(it).get(name), None) for name in (*code.co_names, "__getattr__")]
        else:
            names = (*code.co_names, "__new__", "__call__") if is_a(it, type) and it is not owner else code.co_names
            work += [(_member(it, name), it) for name in names]


def _member(it: Any, name: str) -> Any:
    """The attribute as it is stored, or None."""
    for holder in (*(it.__mro__ if is_a(it, type) else [it]), *type(it).__mro__):
        if name in (own := holders.attributes(holder)):
            return own[name]
    return None


def _fills(function: FunctionType, owner: Any) -> bool:
    """Whether the function has a result, and stores into a place that is still empty, or into a table that is no cache."""
    code, space = function.__code__, function.__globals__
    if (_STORES.isdisjoint(code.co_code[::2]) and "setdefault" not in code.co_names) or statements.returns_nothing(code):
        return False
    names = [it for it in code.co_names if not verdicts.is_named_as_own(it)]
    owners = [it for it in (owner, *map(space.get, names)) if is_a(it, type) or (holders.is_holder(it) and not is_a(it, dict))]
    steps = statements.steps_of(code)
    read = {it.argval for it in steps if it.opname in ("LOAD_GLOBAL", "LOAD_ATTR", "LOAD_CONST") and type(it.argval) is str}
    cells = {
        name: holders.get(function, holders.CELL, at) for at, name in enumerate(code.co_freevars) if not verdicts.is_named_as_own(name)
    }
    for it in steps:
        if it.opname == "STORE_DEREF" and cells.get(it.argval, cells) is None:
            return True
        if it.opname == "STORE_SUBSCR" or (it.opcode in dis.hasname and it.argval == "setdefault"):
            values = [*cells.values(), *map(space.get, names), *(_member(holder, name) for holder in owners for name in names)]
            if "globals" in names or any(is_a(value, dict) for value in values):
                return True
        elif it.opname in ("STORE_GLOBAL", "STORE_ATTR") and it.argval in read:
            values = [space.get(it.argval)] if it.opname == "STORE_GLOBAL" else [_member(holder, it.argval) for holder in owners]
            if values and all(value is None for value in values):
                return True
    return False
