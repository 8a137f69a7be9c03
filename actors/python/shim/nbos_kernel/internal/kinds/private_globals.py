"""A library that writes methods, as attrs does, may give them a copy of all the notebook's variables as their globals.

The class would join all of these in one group. So only the globals that the methods name travel, if nothing else holds the dictionary.
"""

from __future__ import annotations

import re
import sys
import weakref
from collections.abc import Iterable
from types import FunctionType
from typing import Any

from nbos_kernel.internal.kinds import hints
from nbos_kernel.objects.bytecode import BY_DATA, code_names
from nbos_kernel.objects.classify import is_loose

_OF_ANY_MODULE = frozenset({"__name__", "__builtins__", "__package__"})
_READ_ALL = BY_DATA | {"__globals__", "f_globals"}
# Each method stands with the number of those that share its globals, and with the names that they use.
_METHODS: weakref.WeakKeyDictionary[FunctionType, tuple[int, set[str]]] = weakref.WeakKeyDictionary()


def note(attributes: Iterable[Any]) -> None:
    """These are the attributes of one class."""
    sharers: dict[int, set[FunctionType]] = {}
    for method in [it for it in attributes if type(it) is FunctionType and is_loose(it.__globals__)]:
        for it in (method, *hints.of_function(method).values()):  # annotations are a function since Python 3.14
            if type(it) is FunctionType and it.__globals__ is method.__globals__:
                sharers.setdefault(id(it.__globals__), set()).add(it)
    for methods in sharers.values():
        names = set(_OF_ANY_MODULE)
        for it in methods:
            code_names(it.__code__, names)
            # `get_type_hints` looks up the names in annotations that are texts, or have some inside.
            names.update(re.findall(r"\w+", str((hints.of_function(it), it.__code__.co_consts))))
        _METHODS.update(dict.fromkeys(methods, (len(methods), names)))


def of(func: FunctionType) -> dict[str, Any] | None:
    """The part of its globals that travels, or None if all do. The caller must not hold the dictionary."""
    sharers, names = _METHODS.get(func, (0, _OF_ANY_MODULE))
    if sys.getrefcount(func.__globals__) != sharers + 1 or not names.isdisjoint(_READ_ALL) or names.issuperset(func.__globals__):
        return None
    return {name: it for name, it in list(func.__globals__.items()) if name in names}
