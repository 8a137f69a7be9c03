"""Since 3.13, Python speeds up calls only for a function with a *version*, which ``def`` alone gives. That is no part of the stable ABI."""

from __future__ import annotations

import ctypes
import sys
from types import CodeType, FunctionType

_DEFINES = compile("lambda: 0", "<nbos>", "eval")


def _version(func: FunctionType) -> ctypes.c_uint32:
    """The version is the last field of a function."""
    return ctypes.c_uint32.from_address(id(func) + FunctionType.__basicsize__ - 8)


def _is_known() -> bool:
    if sys.implementation.name != "cpython" or not (3, 13) <= sys.version_info < (3, 16):
        return False
    first, second, changed = eval(_DEFINES), eval(_DEFINES), eval(_DEFINES)
    changed.__defaults__ = ()
    return _version(first).value == _version(second).value > 1 >= _version(changed).value


_IS_KNOWN = _is_known()


def as_defined(func: FunctionType) -> None:
    """Gives a loaded function the version that all functions of its code share."""
    if _IS_KNOWN:
        defined = eval(_DEFINES.replace(co_consts=tuple(func.__code__ if type(it) is CodeType else it for it in _DEFINES.co_consts)), {})
        _version(func).value = _version(defined).value
