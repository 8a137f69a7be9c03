"""Reads and writes tables that are no dictionaries: those of `weakref`, and the results that `functools.lru_cache` keeps.

A weak key or value appears as a plain weak reference. The table's own references have a callback, which could not travel.
"""

from __future__ import annotations

import functools
import gc
import weakref
from types import FunctionType
from typing import Any

from nbos_kernel.objects.originals import MISSING

CACHED = type(functools.cache(int))
BY_KEY: Any = weakref.WeakKeyDictionary
BY_VALUE: Any = weakref.WeakValueDictionary
SET: Any = weakref.WeakSet
WEAK = frozenset(map(id, (BY_KEY, SET, BY_VALUE)))
CLASSES = WEAK | {id(CACHED)}
_TARGET = weakref.ref.__call__


def entries(table: Any) -> dict[Any, Any]:
    """The keys of a cached function are its arguments, or its only argument if that is a text or a number.

    The class `object` stands before the names and values of keywords. The cache has a marker there, which only its process knows.
    """
    if type(table) is CACHED:
        return _results(table)
    if type(table) is BY_VALUE:
        return {key: weakref.ref(value) for key, it in list(table.data.items()) if (value := _TARGET(it)) is not None}
    pairs = list(table.data.items()) if type(table) is BY_KEY else [(it, True) for it in list(table.data)]
    return {weakref.ref(key): value for it, value in pairs if (key := it()) is not None}


def get(table: Any, key: Any) -> Any:
    if type(table) is SET:
        return key in table.data or MISSING
    if type(table) is BY_VALUE:
        return MISSING if (value := table.get(key)) is None else weakref.ref(value)
    return (table.data if type(table) is BY_KEY else _results(table)).get(key, MISSING)


def put(table: Any, key: Any, value: Any) -> None:
    if type(table) is CACHED:
        fill(table, {other: it for other, it in (_results(table) | {key: value}).items() if it is not MISSING})
    elif type(table) is BY_VALUE:
        table.pop(key, None) if value is MISSING or value() is None else table.update({key: value()})
    elif (target := key()) is None:
        pass
    elif type(table) is SET:
        table.discard(target) if value is MISSING else table.add(target)
    else:
        table.pop(target, None) if value is MISSING else table.update({target: value})


def target(table: Any, key: Any, value: Any) -> Any:
    """The object to which an entry of a weak table refers weakly, or None."""
    reference = value if type(table) is BY_VALUE else key
    return None if reference is MISSING else reference()


def can_fill(cached: Any) -> bool:
    function, options = vars(cached).get("__wrapped__"), vars(cached).get("cache_parameters")
    if type(options) is not FunctionType or options()["typed"]:
        return False
    return cached.cache_info().maxsize is None or (type(function) is FunctionType and not function.__closure__)


def fill(cached: Any, results: dict[Any, Any]) -> None:
    """Only a call fills a cache of limited size, so its function has other code for a moment."""
    cached.cache_clear()
    if cached.cache_info().maxsize is None:
        marker = next(it for it in reversed(gc.get_referents(cached)) if type(it) is object)
        table_of(cached).update({_with(key, object, marker): it for key, it in results.items()})
        return
    function = cached.__wrapped__
    code, defaults = function.__code__, function.__kwdefaults__
    function.__code__ = (lambda *_, nbos_result, **__: nbos_result).__code__
    try:
        for key, result in results.items():
            function.__kwdefaults__ = {"nbos_result": result}
            parts = key if type(key) is tuple else (key,)
            at = next((at for at, it in enumerate(parts) if it is object), len(parts))
            cached(*parts[:at], **dict(zip(parts[at + 1 :: 2], parts[at + 2 :: 2])))
    finally:
        function.__code__, function.__kwdefaults__ = code, defaults


def table_of(cached: Any) -> dict[Any, Any]:
    """The last dictionary that the garbage collector sees there has the attributes, and the one before it has the keys."""
    return [it for it in gc.get_referents(cached) if type(it) is dict][-2]


def _results(cached: Any) -> dict[Any, Any]:
    """In a cache of limited size the table has links. The garbage collector sees the key and the result of each, and their class."""
    table = table_of(cached)
    parts = [it for it in gc.get_referents(cached) if not (type(it) is type and it.__module__ == functools.__name__)]
    pairs = list(table.items()) if cached.cache_info().maxsize is None else zip(parts[: 2 * len(table) : 2], parts[1::2])
    marker = next(it for it in reversed(parts) if type(it) is object)
    return {_with(key, marker, object): it for key, it in pairs}


def _with(key: Any, old: Any, new: Any) -> Any:
    return tuple(new if it is old else it for it in key) if type(key) is tuple else key
