"""Lets outdated copies end without code. The ``__del__`` of a `ZipFile` would write an old directory into the user's archive."""

from __future__ import annotations

import ctypes
import gc
import inspect
import io
import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.internal.groups.groups import Groups
from nbos_kernel.internal.objects import class_writes
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.kinds.references import is_listener
from nbos_kernel.objects.classify import allows_weak_references, is_notebook_class, speaks_at_its_end
from nbos_kernel.objects.pins import BOOK


@contextmanager
def replacing(groups: Groups, members: Iterable[str]) -> Iterator[None]:
    """These members are replaced or deleted inside. Their objects are held until it is known which of them stay in the session."""
    members = list(members)
    groups.has_outdated |= groups.doubts > 0 and any(it.names and it.facts.tokens for it in groups.of(members))
    old = _candidates(groups, members)
    try:
        yield
    finally:
        disarm([it for it in old if id(it) not in groups.owner])


def disarm_all(groups: Groups) -> None:
    disarm(_candidates(groups, groups.by_member))


def _candidates(groups: Groups, members: Iterable[str]) -> list[Any]:
    """The objects whose end would run code."""
    facts = [it.facts for it in groups.of(members)]
    mortals = [mortal for it in facts for mortal in it.mortals]
    found = [it() for it in mortals if not isinstance(it, int)] + [it[0] for end in stdlib.finalizers() if (it := end.peek())]
    if any(not allows_weak_references(cls) and _has_destructor(cls) for it in facts if it.speaks for cls in it.types):
        found += _living({it for it in mortals if isinstance(it, int)})
    return [it for it in found if id(it) in groups.owner]


def _living(addresses: set[int]) -> list[Any]:
    """Only the collector knows whether an object without weak references lives, and it does not list frozen objects."""
    found = [it for it in gc.get_objects() if id(it) in addresses]
    if len(found) < len(addresses) and gc.get_freeze_count():
        gc.unfreeze()
        found = _living(addresses)
        gc.freeze()
    return found


def disarm(objects: list[Any]) -> None:
    """A pinned object has no copy, and keeps its end."""
    if not objects:
        return
    copies = set(map(id, objects)).difference(BOOK.owned_ids())
    for end in stdlib.finalizers():
        if id((end.peek() or [end])[0]) in copies:
            end.detach()
    for cls in filter(_has_destructor, {id(type(it)): type(it) for it in objects}.values()):
        _spare(cls, [it for it in objects if type(it) is cls and id(it) in copies and not _frees_memory(it)])
    for it in objects:
        for reference in filter(is_listener, weakref.getweakrefs(it) if id(it) in copies else ()):
            _call("_PyWeakref_ClearRef", reference)


def _call(name: str, it: Any) -> None:
    ctypes.PYFUNCTYPE(None, ctypes.py_object)((name, ctypes.pythonapi))(ctypes.py_object(it))


def _spare(cls: type, copies: list[Any]) -> None:
    """Python finalizes an object once only, so one empty call spares it for good."""
    own = vars(cls).get("__del__")
    class_writes.put(cls, "__del__", lambda _: None)
    try:
        for it in copies:
            _call("PyObject_CallFinalizer", it)
    finally:
        class_writes.remove(cls, "__del__") if own is None else class_writes.put(cls, "__del__", own)


def _has_destructor(cls: type) -> bool:
    """Whether Python code runs at the end of an instance. The compiled destructor of a stream calls its ``close``."""
    names = ("__del__", "close") if io.IOBase.__base__ in cls.__mro__ else ("__del__",)
    return speaks_at_its_end(cls) and any(type(inspect.getattr_static(cls, it, None)) is FunctionType for it in names)


def _frees_memory(it: Any) -> bool:
    """A library's hook allocates native memory for each copy, of which only the library knows."""
    definer = next(base for base in type(it).__mro__ if "__del__" in vars(base))
    return not is_notebook_class(definer) and pickle_hooks.has_pointer(instances.all_attributes(it))
