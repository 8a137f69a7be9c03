"""Calls the native scanner of objects. Its ``objects/calls.rs`` has the commands."""

from __future__ import annotations

import ctypes
import struct
import sys
from collections.abc import Callable, Collection
from typing import Any

from nbos_kernel.compat import inline
from nbos_kernel.internal.wire.native import LIBRARY

# `BLOCK` in `numbers.rs`.
BLOCK = 8192
IS_LOADED = LIBRARY is not None
FOLDS = IS_LOADED and inline.KEYS_AT is not None

if LIBRARY is not None:
    _serve = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.py_object)(("nbos_objects", LIBRARY))
    _find: Callable[[int], int] = ctypes.PYFUNCTYPE(ctypes.c_int64, ctypes.c_size_t)(("nbos_objects_find", LIBRARY))
    # A `PyMethodDef` has a name, a function, its flags (`METH_O`) and a docstring.
    _NAME = ctypes.create_string_buffer(b"scanner")
    _ONLY_FOR, _FOLD = (
        (ctypes.c_void_p * 4)(ctypes.addressof(_NAME), ctypes.cast(it, ctypes.c_void_p), 8, None)
        for it in (LIBRARY.nbos_objects_only_for, LIBRARY.nbos_objects_fold)
    )
    _bind = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_void_p, ctypes.py_object, ctypes.c_void_p)(("PyCFunction_NewEx", ctypes.pythonapi))
    # This takes an instance of a class that `folding.folds`, and gives it back.
    fold: Callable[[Any], Any] = _bind(_FOLD, [], None)
    if FOLDS:
        _serve([b"inline", sys.version_info.minor, inline.KEYS_AT, dict])


class Refused(BaseException):
    """These objects need the plain Python path. This is no `Exception`, which the code around a library's hooks would turn into a pin."""


def call(command: bytes, argument: Any = None, *more: Any) -> Any:
    answer = _serve([command, argument, *more])
    if answer is False:
        raise Refused
    return answer


def met(address: int) -> int | None:
    """The number of an object that the scan at hand has met."""
    found = _find(address)
    return found >> 1 if found > 0 and found & 1 else None


def only_for(function: Callable[[Any], Any], addresses: Collection[int], *, nans: bool = False, nodes: bool = False) -> Any:
    """The same function for the objects at these addresses, and on request for not-a-number and the nodes that the scan at hand has met.
    For all others it gives None, at the speed of compiled code."""
    listed = struct.pack(f"{len(addresses)}P", *sorted(addresses))
    return _bind(_ONLY_FOR, [function, None, listed, float if nans else None, nodes], None)


def token_at(address: int) -> int:
    """The token of the block that has or had a node at this address, or 0. Tokens of blocks are negative, unlike those of objects."""
    return ~((_find(address) >> 1) // BLOCK) if IS_LOADED else 0


def tokens_at(addresses: list[int]) -> list[int]:
    """The same for many addresses, without zeros."""
    return [~block for block in set(call(b"blocks", addresses))] if IS_LOADED else []
