"""Reads and writes the results that `functools.lru_cache` keeps, as if they were a table.

A key has the function's arguments, or its only argument if that is a text or a number. The class `object` stands before the names and
values of keywords. The cache has a marker there, which only its process knows.
"""

from __future__ import annotations

import functools
import gc
from types import FunctionType
from typing import Any

from nbos_kernel.objects.originals import MISSING

CACHED = type(functools.cache(int))


def put(cached: Any, key: Any, value: Any) -> None:
    fill(cached, {other: it for other, it in (entries(cached) | {key: value}).items() if it is not MISSING})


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


def entries(cached: Any) -> dict[Any, Any]:
    """In a cache of limited size the table has links. The garbage collector sees the key and the result of each, and their class."""
    table = table_of(cached)
    parts = [it for it in gc.get_referents(cached) if not (type(it) is type and it.__module__ == functools.__name__)]
    pairs = list(table.items()) if cached.cache_info().maxsize is None else zip(parts[: 2 * len(table) : 2], parts[1::2])
    marker = next(it for it in reversed(parts) if type(it) is object)
    return {_with(key, marker, object): it for key, it in pairs}


def _with(key: Any, old: Any, new: Any) -> Any:
    return tuple(new if it is old else it for it in key) if type(key) is tuple else key
