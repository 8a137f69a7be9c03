"""Compiled code can hold Python objects without showing them to the garbage collector, as a minimizer holds its cost function.

Its pickle hook gives them, and their reference counts tell them from what the hook has made. The walk follows them, so that a variable and
the compiled object still share one object after a move.
"""

from __future__ import annotations

import gc
import sys
import weakref
from collections import Counter
from contextlib import suppress
from types import BuiltinFunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.kinds import typed_views
from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.kinds import pickle_hooks
from nbos_kernel.objects.classify import ATOMS, is_a, is_notebook_class, referents
from nbos_kernel.objects.kind import Sharing, known
from nbos_kernel.objects.libraries import library_of

# An answer is read so many containers deep.
_LEVELS = 4
# A class is no longer asked after so many answers without such an object, or after one with more bytes.
_TRIALS, _BYTES = 8, 1 << 16
# By class, the trials that are left. None stands for a class that has concealed something.
_LEFT: weakref.WeakKeyDictionary[type, int | None] = weakref.WeakKeyDictionary()


def all_below(obj: Any) -> list[Any]:
    """Its referents, and the objects that it conceals."""
    cls: Any = type(obj)
    found = [it for it in referents(obj) if type(it) not in ATOMS and it is not cls]
    if _can_conceal(cls) and (left := _LEFT.get(cls, _TRIALS)) != 0:
        more, size = list[Any](), 0
        with suppress(Exception):  # the pickler deals with the errors of a hook
            more, size = _concealed(obj, found)
        _LEFT[cls] = None if more or left is None else 0 if size > _BYTES else left - 1
        found += more
    return found


def suspect(cls: type) -> None:
    """The walk asks all instances of this class from now on."""
    _LEFT[cls] = None


@by_class.cached
def _can_conceal(cls: Any) -> bool:
    """Cython shows all references, and so does a class of the standard library that takes part in garbage collection."""
    base = [it for it in cls.__mro__ if layouts.adds_fields(it, object)][-1:]
    if base and library_of(base[0]) is None and layouts.is_collected(base[0]):
        return False
    hooks = pickle_hooks.of(cls)
    is_compiled = layouts.adds_fields(cls, object) and not layouts.is_all_python(cls) and not hasattr(cls, "__reduce_cython__")
    return hooks is not None and hooks.pickles and is_compiled and known(cls).reduce is None


def _concealed(obj: Any, shown: list[Any]) -> tuple[list[Any], int]:
    """The objects, and the size of the hook's answer."""
    if type(answer := typed_views.reduce_value(obj)) is not tuple:
        return [], 0
    parts = [part for it in answer[1:3] for part in pickle_hooks.contents(it, _LEVELS)]
    size = sum(len(it) if type(it) in (bytes, str) else sys.getsizeof(it, 0) for it in parts)
    explained = {id(obj), id(type(obj)), *map(id, shown), *map(id, gc.get_referents(*shown))}
    counts = Counter(map(id, parts))
    # Each appearance stands for one reference from the answer, and one from the list.
    held = [at for at in range(len(parts)) if _references(parts, at) - _OF_COUNT >= 2 * counts[id(parts[at])]]
    return [parts[at] for at in held if id(parts[at]) not in explained and _can_change(parts[at])], size


def _can_change(it: Any) -> bool:
    cls: Any = type(it)
    if cls is tuple or cls is frozenset:
        return any(map(_can_change, it))
    if is_a(it, type):
        return is_notebook_class(it)
    if cls in ATOMS or is_a(it, ModuleType, BuiltinFunctionType):
        return False
    return known(cls).sharing is Sharing.OBJECT and not layouts.is_any_value(cls)


def _references(parts: list[Any], at: int) -> int:
    return sys.getrefcount(parts[at])


_OF_COUNT = _references([object()], 0)
