"""Wrappers of the notebook that do not own their object, as a force of OpenMM after ``system.addForce(force)``.

The pickle of such a part would make a separate copy. So it is pinned, and joins the group of its owner. Where it does not show its owner,
it joins all variables with other wrappers of its library. Those still travel, but a cell that uses them runs beside the part.
"""

from __future__ import annotations

import collections
import ctypes
from collections.abc import Container
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds import identities, parts
from nbos_kernel.internal.objects import bindings, by_class
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.settings.modules import is_made_here

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler
    from nbos_kernel.internal.groups.walk import Walker

WHY = "it is a part of another compiled object, and their copies would be separate"
# So many objects of a variable are searched.
_NEAREST = 200
_HOLDERS = (list, tuple, dict, set, collections.deque, SimpleNamespace)
_DLADDR = ctypes.CDLL(None).dladdr


def owners(walker: Walker, value: Any) -> list[Any]:
    """The wrappers that may own a part which this walked variable has."""
    if not any(map(_library, walker.found.types)):
        return []
    chain, unknown = _parts_in(value), set()
    count = len(chain)
    for it in chain:
        if len(chain) < count + _NEAREST and (kept := bindings.kept_alive_by(it)):
            chain += {id(owner): owner for owner in kept}.values()
        elif _is_part(it):
            unknown.add(_library(type(it)))
    return chain[count:] + [it for library in unknown for it in _others(walker, library, value, walker.unreached)]


def stays(pickler: StatePickler, obj: Any) -> bool:
    """A part is copied if it may be all that is left of its owner. One of SWIG does not keep its owner alive, so it may point nowhere."""
    if not _is_part(obj):
        return False
    if stays not in pickler.made:
        pickler.made[stays] = {id(part): value for value in list(pickler.namespace.values()) for part in _parts_in(value)}
    if (value := pickler.made[stays].get(id(obj))) is None:
        return False
    return bindings.binder_of(type(obj)) is bindings.Binder.SWIG or bool(_others(pickler, _library(type(obj)), value))


def _parts_in(value: Any) -> list[Any]:
    """A library knows about the parts that its own objects keep, as iminuit does. One part is enough to pin a variable."""
    return list(filter(_is_part, _near(value, enters_libraries=False)))


def _others(asker: Walker | StatePickler, library: str | None, value: Any, but: Container[str] = ()) -> list[Any]:
    """One wrapper of each variable, if possible one that owns its object. The parts in `value` do not own each other."""
    if (key := (_others, library)) not in asker.made:
        asker.made[key] = []
        for name, holder in list(asker.namespace.items()):
            if below := [it for it in _near(holder, enters_libraries=True) if _library(type(it)) == library]:
                asker.made[key].append((name, holder, min(below, key=_is_part)))
    return [it for name, holder, it in asker.made[key] if name not in but and (holder is not value or not _is_part(it))]


def _near(value: Any, *, enters_libraries: bool) -> list[Any]:
    found = [value]
    for it in found:
        cls: Any = type(it)
        if len(found) < _NEAREST and (is_a(it, *_HOLDERS) or is_made_here(cls) or enters_libraries and library_of(cls)):
            found += [part for part in identities.first_parts(it) if type(part) not in ATOMS and not is_a(part, type)]
    return found


def _is_part(obj: Any) -> bool:
    """A constant of the library has no owner either, but lies in the memory of the library's file."""
    address = bindings.unowned_address(obj) if _library(type(obj)) else None
    return bool(address) and not _DLADDR(ctypes.c_void_p(address), (ctypes.c_void_p * 4)())


@by_class.cached
def _library(cls: Any) -> str | None:
    """None for a class that is no wrapper's, or whose instances are values."""
    if bindings.binder_of(cls) is None or parts.is_value(cls):
        return None
    return next(filter(None, (library_of(it) for it in reversed(cls.__mro__) if bindings.binder_of(it))), None)
