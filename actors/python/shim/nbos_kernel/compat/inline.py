"""Checks that the attributes of instances lie in memory as the scanner's ``inline.rs`` expects. That is no part of Python's stable ABI."""

from __future__ import annotations

import ctypes
import sys

from nbos_kernel.compat import tables
from nbos_kernel.compat.tables import _words


def _keys_at() -> int | None:
    """The place among the words of a class of the keys that its instances share. Each version has had a layout of its own."""
    if not tables.IS_KNOWN or sys.version_info >= (3, 16) or sys.byteorder != "little" or hasattr(sys, "gettotalrefcount"):
        return None
    cls = type("Probe", (), {})
    first, probe = cls(), cls()
    first.a = first.b = probe.b = probe.a = None
    before = _words(id(probe) - 32, 2)
    keys, values = _words(id(vars(probe)), 6)[4:]
    own = _words(id(cls), type.__basicsize__ // 8)
    if not values or own.count(keys) != 1 or (own[4], own[21]) != (cls.__basicsize__, cls.__flags__):
        return None
    if sys.version_info >= (3, 13):
        capacity, *header = ctypes.string_at(values, 4)
        fits = before[1] == 0 and values == id(probe) + cls.__basicsize__ and header == [2, 1, 1]
        fits = fits and ctypes.string_at(values + 8 + 8 * capacity, 2) == b"\1\0"
    else:
        fits = before[1] == values - 1 if sys.version_info >= (3, 12) else before == [values, 0]
        fits = fits and ctypes.string_at(values - 4, 3) == b"\0\1\2"
    return own.index(keys) if fits and _words(id(probe) - 24, 1) == [id(vars(probe))] else None


KEYS_AT = _keys_at()
