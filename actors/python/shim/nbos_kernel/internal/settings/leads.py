"""Tells the census which functions, special attributes and further objects can lead to state.

Most cannot, and each row costs time in every comparison.
"""

from __future__ import annotations

import collections
import dis
import functools
import sys
import threading
from types import CodeType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import by_class
from nbos_kernel.internal.settings import cached_results, writers
from nbos_kernel.objects.classify import defines, is_a
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings import holders

TABLES = frozenset({dict, list, set, collections.OrderedDict, collections.defaultdict})
_TABLE_IDS = frozenset(map(id, (*TABLES, collections.deque, collections.Counter)))
_WRITES = frozenset(dis.opmap[it] for it in ("STORE_DEREF", "STORE_SUBSCR"))
# Nearly every module or class has one of these tables, so the byte code is not searched for their writers.
_OF_PYTHON = frozenset({"__all__", "__path__", "__builtins__", "__annotations__", "__slots__", "__dataclass_fields__"})
# The objects of these packages describe their process or its code, or have rules of their own.
_OF_PROCESS = frozenset(
    "__future__ _frozen_importlib _frozen_importlib_external _weakrefset ast asyncio concurrent ctypes dataclasses importlib inspect "
    "logging multiprocessing os random selectors socket ssl subprocess tempfile threading typing weakref".split()
)


@by_class.cached
def is_tool(cls: type) -> bool:
    """Whether the instances are helpers from the standard library that can have options, such as a `TextWrapper` or an `Event`."""
    package = str(by_class.module_name(cls)).partition(".")[0]
    if package not in sys.stdlib_module_names or (package in _OF_PROCESS and cls is not threading.Event) or holders.holds(cls):
        return False
    is_python = bool(cls.__dictoffset__) and type(cls.__init__) is FunctionType  # type: ignore[misc]
    return is_python and not holders.is_value(cls) and not any(defines(cls, it) for it in ("__del__", "__get__", "__call__"))


def is_ordinary(key: Any) -> bool:
    """Special attributes belong to Python and to metaclasses."""
    return key[:2] != "__" or key[-2:] != "__" if type(key) is str else holders.is_key(key)


def is_invented(holder: Any, name: Any, value: Any) -> bool:
    """Whether the holder's module keeps a table or an object under a special name of its own, such as ``__registry__``."""
    if type(name) is not str or name in _OF_PYTHON or not is_a(holder, type, ModuleType, FunctionType):
        return False
    if not (is_table := id(type(value)) in _TABLE_IDS) and (callable(value) or not holders.is_holder(value)):
        return False
    if is_a(holder, ModuleType):
        return type(home := holders.attributes(holder).get("__name__")) is str and bool(writers.users((home,), name))
    if is_a(holder, type) and any(name in vars(it) for it in holder.__mro__[1:]):
        return False  # a metaclass gives each class such a value
    if type(home := holders.attributes(holder).get("__module__") if is_a(holder, type) else holder.__module__) is not str:
        return False
    found = writers.of((home,), name, is_table=is_table)
    return bool(found.setters or (found.fillers and not is_table))


def has_state(function: FunctionType, name: Any, *, has_closures: bool) -> bool:
    """A holder `has_closures` if those of all its functions count. A constructor may draw ids from a count, as a dataclass does."""
    if is_ordinary(name) and has_closures and (function.__closure__ or has_attributes(function)):
        return True
    if function.__closure__ and (
        _may_write_closure(function.__code__) and library_of(function) or is_ordinary(name) and _has_methods(function)
    ):
        return True
    may_count = (has_closures or (type(name) is str and name == "__init__")) and (function.__defaults__ or function.__closure__)
    return bool(may_count) and holders.count_in(function) is not None


def has_state_behind_link(function: FunctionType) -> bool:
    return (bool(function.__closure__) and _may_write_closure(function.__code__) and library_of(function) is not None) or _has_methods(
        function
    )


def has_attributes(function: FunctionType) -> bool:
    """Whether it has attributes of its library, or names itself and so may get some."""
    may_have = function.__code__.co_name in function.__code__.co_names or any(map(is_ordinary, vars(function)))
    return may_have and library_of(function) is not None


def has_table_as_default(function: FunctionType) -> bool:
    defaults = (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values())
    return not _TABLE_IDS.isdisjoint(map(id, map(type, defaults))) and library_of(function) is not None


def may_keep_objects(cached: Any) -> bool:
    """Whether a cached function may be a registry, as ``get_channel(name)`` is."""
    return library_of(vars(cached).get("__wrapped__")) is not None and cached_results.can_fill(cached)


def is_kept_object(result: Any) -> bool:
    """Whether a cell could change this result of a cached function."""
    return holders.is_holder(result) and not holders.is_value(type(result))


def _has_methods(function: FunctionType) -> bool:
    """Whether a function has others as attributes, which can change its closure, as those of ``singledispatch`` do."""
    return any(type(it) is FunctionType and name != "__wrapped__" for name, it in list(vars(function).items()))


def _may_write_closure(code: CodeType) -> bool:
    return code.co_freevars != ("__class__",) and _writes_closure(code)


@functools.lru_cache(maxsize=1024)
def _writes_closure(code: CodeType) -> bool:
    """All wrappers of one decorator have the same code."""
    if _WRITES.isdisjoint(code.co_code[::2]) and writers.ADDS.isdisjoint(code.co_names):
        return False
    found = (writers.in_function(code, name, is_table=is_table) for name in code.co_freevars for is_table in (False, True))
    return any(it.setters or it.fillers for it in found)
