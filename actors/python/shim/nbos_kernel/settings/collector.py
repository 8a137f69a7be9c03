"""Holds the garbage collector off for a while.

What a look or an apply makes must not start collections: with a large session each goes through millions of objects.
And each runs what the notebook gave the collector to call, which may change variables.
"""

from __future__ import annotations

import ctypes
import gc
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

# While it is held off: whether it is to be on afterwards.
_after: bool | None = None
_untrack = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_GC_UnTrack", ctypes.pythonapi))


def is_on() -> bool:
    """Whether the notebook has it on."""
    return gc.isenabled() if _after is None else _after


def switch(on: bool) -> None:
    global _after
    if _after is not None:
        _after = on
    elif on:
        gc.enable()
    else:
        gc.disable()


def hide(objects: Iterable[object]) -> None:
    """These are our own, and in no cycle. Many lasting objects would bring the next full collection nearer, and make each one longer."""
    for it in filter(gc.is_tracked, objects):
        _untrack(it)


@contextmanager
def held() -> Iterator[None]:
    global _after
    if _after is not None:
        yield  # by a caller further out
        return
    _after = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if _after:
            gc.enable()
        _after = None
