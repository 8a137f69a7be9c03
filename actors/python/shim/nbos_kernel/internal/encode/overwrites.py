"""Keeps a load from emptying a file. The pickle hook of a writer may open its file with "w" again, which the original has filled."""

from __future__ import annotations

import builtins
import io
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from nbos_kernel.objects.libraries import library_of

_OPEN = open
_HOMES = vars(builtins), vars(io)
# The identities of the threads that load.
_LOADING: set[int] = set()


@contextmanager
def refused() -> Iterator[None]:
    """A load runs inside. An audit hook would see more ways to open a file, but would slow all later code."""
    _LOADING.add(threading.get_ident())
    try:
        yield
    finally:
        _LOADING.discard(threading.get_ident())
        _swap(guarded_open, _OPEN)


def meet(module: str, found: Any) -> Any:
    """A pickle has named this object, and gets the result. Only a library without rules of its own needs the guard."""
    if _LOADING and library_of(sys.modules.get(module)):
        _swap(_OPEN, guarded_open)
    return _OPEN if found is guarded_open else found


def guarded_open(file: Any, mode: str = "r", *args: Any, **kwargs: Any) -> Any:
    """A module that is imported during a load may keep this function, which then only passes on."""
    if threading.get_ident() in _LOADING and "w" in mode and type(file) is not int and os.path.isfile(file) and os.path.getsize(file):
        # zipfile would try other modes after an `OSError`.
        raise RuntimeError(f"its copy would overwrite {os.fsdecode(file)}")
    return _OPEN(file, mode, *args, **kwargs)


def _swap(old: Any, new: Any) -> None:
    for home in _HOMES:
        if home.get("open") is old:
            home["open"] = new
