"""Describes the small arrays of Python's own `array` module. Each cell of a workbook has one for its style."""

from __future__ import annotations

import array
import ctypes
from collections.abc import Callable
from typing import Any

from nbos_kernel.stored import stored
from nbos_kernel.wire.streams import BUFFER_MIN

_HEAD, _SIZE = object.__basicsize__, array.array.__basicsize__


def _views_of(items: Any) -> int:
    """The last field of an array counts the objects that use its memory."""
    return ctypes.c_ssize_t.from_address(id(items) + _SIZE - ctypes.sizeof(ctypes.c_ssize_t)).value


def _is_layout_known() -> bool:
    items = array.array("b", bytes(5))
    before = _views_of(items)
    with memoryview(items), memoryview(items):
        return (before, _views_of(items)) == (0, 2)


_IS_KNOWN = _is_layout_known()


def describer(cls: Any) -> Callable[[Any], tuple[Any, ...]] | None:
    return _describe if _IS_KNOWN else None


def _describe(items: Any) -> tuple[Any, ...]:
    cls, (address, count) = type(items), array.array.buffer_info(items)
    size = count * vars(array.array)["itemsize"].__get__(items)
    if size >= BUFFER_MIN or _views_of(items) or (cls.__dictoffset__ and object.__getattribute__(items, "__dict__")):
        return ()
    call = small_array, cls, vars(array.array)["typecode"].__get__(items)
    return call, 0, address, size, id(items) + _HEAD, _SIZE - _HEAD, *((id(items), 0) if cls.__dictoffset__ else ())


@stored("rebuild.small_array")
def small_array(memory: bytes, cls: Any, code: str) -> Any:
    return array.array.__new__(cls, code, memory)
