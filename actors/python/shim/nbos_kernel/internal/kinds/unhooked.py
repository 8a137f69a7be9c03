"""Classes of pure Python whose pickle hooks have given a wrong copy. Their objects travel as their attributes and items.

The check of copies cannot fault such a copy, because it compares just these. So a class or an object keeps its hooks if it shows
a reason for them: a destructor, an address, an entry in a weak table, or a structure that follows hashes.
"""

from __future__ import annotations

import copyreg
import weakref
from types import FunctionType
from typing import Any

from nbos_kernel.internal.kinds.parts import may_point
from nbos_kernel.internal.objects import layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.bytecode import code_names
from nbos_kernel.objects.classify import is_notebook_class
from nbos_kernel.objects.kind import known
from nbos_kernel.objects.libraries import library_of
from nbos_kernel.stored import stored

# A process learns these classes from the check, or from the objects that it loads.
SHAPES: dict[type, instances.Shape] = {}
_HOOKS = (*pickle_hooks.HOOKS, "__setstate__")
# These methods leave nothing in an object but its own hash.
_ONLY_ASK = frozenset("__hash__ __eq__ __repr__ __str__ __deepcopy__".split())
# A larger number may be an address or a hash.
_LARGEST = 1 << 40


def can_be(cls: Any) -> bool:
    if cls in SHAPES or known(cls).reduce is not None or cls in copyreg.dispatch_table or not layouts.is_all_python(cls):
        return False
    for base in cls.__mro__:
        if library_of(base) is None and not is_notebook_class(base) and any(type(vars(base).get(it)) is FunctionType for it in _HOOKS):
            return False
        for name, method in vars(base).items():
            method = method.__func__ if type(method) in (staticmethod, classmethod) else method
            if type(method) is FunctionType and name not in _ONLY_ASK:
                code_names(method.__code__, names := set[str]())
                if "hash" in names:
                    return False
    return True


def add(cls: Any) -> None:
    if cls not in SHAPES:
        shape = SHAPES[cls] = instances.Shape(cls)
        shape.hooks, shape.slots = True, list(instances.slots_of_class(cls))
        shape.early = type(cls.__hash__) is FunctionType


def reduce(obj: Any) -> Any:
    """The reduce value; NotImplemented if this object needs its hooks."""
    if any(issubclass(type(it), weakref.ref) and it.__callback__ for it in weakref.getweakrefs(obj)):
        return NotImplemented
    is_shared = instances.shares_attributes(obj)
    for value in instances.all_attributes(obj).values():
        keys = [next(iter(value), None)] if type(value) is dict else ()
        if any(map(_is_of_process, (*pickle_hooks.contents(value, 1), *keys))):
            return NotImplemented
    reduced = instances.reduce(obj, SHAPES[type(obj)], is_shared)
    return reduced if reduced is NotImplemented else (made, (reduced[0], *reduced[1]), *reduced[2:])


def _is_of_process(it: Any) -> bool:
    return abs(it) > _LARGEST or may_point(it) if type(it) is int else pickle_hooks.is_pointer(it)


@stored("rebuild.unhooked")
def made(make: Any, cls: type, *arguments: Any) -> Any:
    add(cls)
    return make(cls, *arguments)
