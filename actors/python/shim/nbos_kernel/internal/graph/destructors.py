"""Keeps the ``__del__`` of outdated copies from running. That of a `ZipFile` would write an old directory into the user's archive."""

from __future__ import annotations

import ctypes
import gc
import inspect
import io
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import compress
from types import FunctionType
from typing import Any

from nbos_kernel.graph.groups import Groups
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import is_notebook_class, speaks_at_its_end
from nbos_kernel.objects.pins import BOOK

_finalize = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyObject_CallFinalizer", ctypes.pythonapi))


@contextmanager
def replacing(groups: Groups, members: Iterable[str]) -> Iterator[None]:
    """These members are replaced or deleted inside. Their objects are held until it is known which of them stay in the session."""
    facts = [it.facts for it in groups.of(members) if it.facts.speaks]
    old = []
    if classes := {id(cls) for it in facts for cls in it.types if _has_destructor(cls)}:
        # A token may be the address of an object that is gone.
        old = gc.get_objects()
        old = [it for it in compress(old, map(classes.__contains__, map(id, map(type, old)))) if id(it) in groups.owner]
    del facts
    try:
        yield
    finally:
        disarm([it for it in old if id(it) not in groups.owner])


def disarm(objects: list[Any]) -> None:
    """Python finalizes an object once only, so one empty call spares it for good. A pinned object has no copy, and keeps its end."""
    pinned = BOOK.owned_ids() if objects else {}
    for cls in filter(_has_destructor, {id(type(it)): type(it) for it in objects}.values()):
        copies = [it for it in objects if type(it) is cls and id(it) not in pinned and not _frees_memory(it)]
        own = vars(cls).get("__del__")
        type.__setattr__(cls, "__del__", lambda _: None)
        try:
            for it in copies:
                _finalize(ctypes.py_object(it))
        finally:
            type.__delattr__(cls, "__del__") if own is None else type.__setattr__(cls, "__del__", own)


def _has_destructor(cls: type) -> bool:
    """Whether Python code runs at the end of an instance. The compiled destructor of a stream calls its ``close``."""
    names = ("__del__", "close") if io.IOBase.__base__ in cls.__mro__ else ("__del__",)
    return speaks_at_its_end(cls) and any(type(inspect.getattr_static(cls, it, None)) is FunctionType for it in names)


def _frees_memory(it: Any) -> bool:
    """A library's hook allocates native memory for each copy, of which only the library knows."""
    definer = next(base for base in type(it).__mro__ if "__del__" in vars(base))
    return not is_notebook_class(definer) and pickle_hooks.has_pointer(instances.all_attributes(it))
