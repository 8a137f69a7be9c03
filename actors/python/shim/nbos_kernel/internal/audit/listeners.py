"""Counts the notebook's code and objects that the compiled part of an object holds, such as its listeners.

A pickle hook of Python gives the attributes and often leaves that part out. Only the garbage collector then shows what a copy lacks.
The part's own structure is not compared, because libraries build it on demand.
"""

from __future__ import annotations

import gc
import weakref
from collections import Counter
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any

from nbos_kernel.internal.objects import by_class, layouts
from nbos_kernel.kinds.instances import attributes_of
from nbos_kernel.objects.classify import ATOMS, is_a, referents
from nbos_kernel.objects.kind import Child
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings.modules import is_made_here

# A part with more objects is data, and is left out.
_MOST = 2000


def counted(obj: Any, described: list[Child]) -> list[Child]:
    """How often the part leads to each. The search leaves out what is `described`, and what belongs to the object's class."""
    cls: Any = type(obj)
    if not _has_part(cls):
        return []
    members = {id(it) for base in cls.__mro__ for it in vars(base).values()}
    met = {id(attributes_of(obj)), *(id(it) for _, it in described), *members}
    found: Counter[str] = Counter()
    work = [it for it in referents(obj) if id(it) not in met]
    for it in work:
        if id(it) not in members and (name := _name(it)):
            found[name] += 1
        elif id(it) not in met and not is_a(it, type, ModuleType):
            met.add(id(it))
            work += (below for below in _below(it) if type(below) not in ATOMS)
            if len(work) > _MOST:
                return []
    return [(f"<references to {name}>", count) for name, count in sorted(found.items())]


@by_class.cached
def _has_part(cls: Any) -> bool:
    """The description asks the hook of a compiled class, so only one of Python can hide the part."""
    base = [it for it in cls.__mro__ if layouts.adds_fields(it, object)][-1:]
    hooks = (getattr(cls, name, None) for name in ("__reduce_ex__", "__reduce__", "__getstate__"))
    return bool(base and library_of(base[0]) and layouts.is_collected(base[0])) and FunctionType in map(type, hooks)


def _name(it: Any) -> str | None:
    cls: Any = type(it)
    if cls is BuiltinFunctionType:
        return it.__qualname__ if library_of(it) is None and not is_a(it.__self__, type) else None
    if cls is FunctionType:
        return it.__qualname__ if is_made_here(it) else None
    return cls.__qualname__ if is_made_here(cls) else None


def _below(it: Any) -> list[Any]:
    if type(it) is FunctionType:
        return gc.get_referents(*it.__closure__ or ())
    return [it()] if type(it) in (weakref.ref, weakref.WeakMethod) else referents(it)
