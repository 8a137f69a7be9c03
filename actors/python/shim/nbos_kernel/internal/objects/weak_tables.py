"""Reads and writes the tables of `weakref`.

A weak key or value appears as a plain weak reference. The table's own references have a callback, which could not travel.
"""

from __future__ import annotations

import sys
import weakref
from typing import Any

from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.originals import MISSING

BY_KEY: Any = weakref.WeakKeyDictionary
BY_VALUE: Any = weakref.WeakValueDictionary
SET: Any = weakref.WeakSet
CLASSES = frozenset(map(id, (BY_KEY, SET, BY_VALUE)))
_TARGET = weakref.ref.__call__
# A larger number may be an address, a hash or a thread of one process.
_LARGEST = 10**9


def entries(table: Any) -> dict[Any, Any]:
    if type(table) is BY_VALUE:
        return {key: weakref.ref(value) for key, it in list(table.data.items()) if (value := _TARGET(it)) is not None}
    pairs = list(table.data.items()) if type(table) is BY_KEY else [(it, True) for it in list(table.data)]
    return {weakref.ref(key): value for it, value in pairs if (key := it()) is not None}


def get(table: Any, key: Any) -> Any:
    if type(table) is SET:
        return key in table.data or MISSING
    if type(table) is BY_VALUE:
        return MISSING if (value := table.get(key)) is None else weakref.ref(value)
    return table.data.get(key, MISSING)


def put(table: Any, key: Any, value: Any) -> None:
    if type(table) is BY_VALUE:
        table.pop(key, None) if value is MISSING or value() is None else table.update({key: value()})
    elif (target := key()) is None:
        pass
    elif type(table) is SET:
        table.discard(target) if value is MISSING else table.add(target)
    else:
        table.pop(target, None) if value is MISSING else table.update({target: value})


def is_name(key: Any) -> bool:
    """Whether the key of a weak value means the same in another process."""
    if type(key) is int or is_a(key, getattr(sys.modules.get("numpy"), "integer", int)) and module_name(type(key)) == "numpy":
        return abs(int(key)) < _LARGEST
    if type(key) is tuple:
        return (str in map(type, key) and ATOMS.issuperset(map(type, key))) or all(map(is_name, key))
    return type(key) is str


def target(table: Any, key: Any, value: Any) -> Any:
    """The object to which an entry of a weak table refers weakly, or None."""
    reference = value if type(table) is BY_VALUE else key
    return None if reference is MISSING else reference()
