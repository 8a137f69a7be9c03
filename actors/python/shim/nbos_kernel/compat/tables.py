"""Checks that lists and dictionaries lie in memory as the scanner's ``sys.rs`` expects. That is no part of Python's stable ABI."""

from __future__ import annotations

import ctypes
import itertools
import sys
from typing import Any


class _Record:
    def __init__(self) -> None:
        self.first, self.last = object(), object()


def _words(address: int, count: int) -> list[int]:
    return list((ctypes.c_size_t * count).from_address(address))


def _has_its_values(table: dict[Any, Any]) -> bool:
    length, _, keys, values = _words(id(table), 6)[2:]
    _, sizes, _, count = _words(keys, 4)
    _, index_bits, kind = sizes.to_bytes(8, "little")[:3]
    if count != len(table) or length != count or index_bits > 8:
        return False
    found = _words(values, count + 1) if values else _words(keys + 32 + (1 << index_bits), count * (2 if kind else 3))
    return set(found).issuperset(map(id, table.values()))


def _is_known() -> bool:
    if sys.implementation.name != "cpython" or sys.version_info < (3, 11) or (list.__basicsize__, dict.__basicsize__) != (40, 48):
        return False
    items = [object() for _ in range(20)]
    length, start = _words(id(items), 4)[2:]
    if length != len(items) or _words(start, length) != list(map(id, items)):
        return False
    record = _Record()
    return all(map(_has_its_values, (dict(enumerate(items)), dict(zip("abc", items)), vars(record))))


def _has_versions() -> bool:
    """Up to Python 3.13, each change gives a dictionary a number that no other has had (PEP 509)."""
    if sys.implementation.name != "cpython" or sys.version_info >= (3, 14) or dict.__basicsize__ != 48:
        return False
    table: dict[str, Any] = {}
    seen = set()
    for change in ("global a; a = 1", "global a; a = 2", "global a; del a", "globals().update(a=1)", "globals().popitem()"):
        exec(change, table)
        seen.add(_words(id(table), 4)[3])
        table.get("a")
        seen.add(_words(id(table), 4)[3])
    return len(seen) == 5 and not _words(id(table), 6)[5]


def version(table: dict[Any, Any]) -> int:
    """This number changes with a module's dictionary, or with ``sys.modules``. If Python cannot tell, it changes with each call."""
    return ctypes.c_uint64.from_address(id(table) + 24).value if HAS_VERSIONS and type(table) is dict else next(_UNKNOWN)


IS_KNOWN, HAS_VERSIONS, _UNKNOWN = _is_known(), _has_versions(), itertools.count(-1, -1)
