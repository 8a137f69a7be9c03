"""Small objects of compiled code whose pickle has nothing that others could share, such as URLs, dates and the scalars of Arrow.

In a crowd they become constants of a heap. They may change in place, so their flags are the hash of one plain pickle of them all.
"""

from __future__ import annotations

import copyreg
import os
import pickle
import sys
import weakref
from collections.abc import Callable
from typing import Any

from nbos_kernel.internal.kinds import concealed, hook_calls
from nbos_kernel.internal.objects import bindings, layouts, values
from nbos_kernel.internal.objects.panics import as_errors
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.classify import ATOMS, is_a, is_notebook_class
from nbos_kernel.objects.digests import hash_of
from nbos_kernel.objects.kind import Sharing, known
from nbos_kernel.objects.libraries import is_compiled_function, library_of
from nbos_kernel.project.disks import DISKS

# Larger objects are better off in batches, which send less after a change (bytes).
_MOST = 1024
# A container that only the answer holds has this count.
(_ALONE,) = map(sys.getrefcount, [[]])
_TRIED: weakref.WeakSet[type] = weakref.WeakSet()


def needs_trial(cls: Any) -> bool:
    """Whether the class is a library's, is all compiled, and has no rule but its hook. The wrapper of a binder may be a part."""
    kind, hooks = known(cls), pickle_hooks.of(cls)
    if cls in _TRIED or hooks is None or hooks.frees or cls.__dictoffset__ or cls in copyreg.dispatch_table or bindings.binder_of(cls):
        return False
    has_rule = kind.reduce or kind.children or kind.reach or layouts.to_copy(cls).sort
    return not has_rule and all(map(instances.is_compiled, cls.__mro__)) and library_of(cls) is not None


def try_out(sample: list[Any]) -> None:
    _TRIED.add(cls := type(sample[0]))
    if _are_self_contained(sample) and (data := _pickled(sample)) == _pickled(sample) and (size := len(data) // len(sample)) <= _MOST:
        layouts.CONSTANTS[cls] = layouts.Constant(lambda _: size, _column, _flags, needs_check=True)


def passed() -> list[type]:
    return [it for it in _TRIED if it in layouts.CONSTANTS]


def _flags(items: list[Any]) -> Callable[[], bytes]:
    return lambda: hash_of(_pickled(items)).encode()


def _pickled(items: list[Any]) -> bytes:
    """After an error these are bytes that never come again."""
    try:
        return bytes(hook_calls.SILENCE.call(as_errors(pickle.dumps), items))
    except Exception:  # noqa: BLE001 - the pickler deals with the errors of a hook
        return os.urandom(16)


def _column(items: list[Any]) -> list[Any]:
    """A trial has seen few of them, so each one is asked before it is sent."""
    if not _are_self_contained(items):
        concealed.suspect(type(items[0]))
        raise Refused
    return items


def _are_self_contained(items: list[Any]) -> bool:
    named: dict[int, Any] = {}
    answers = map(as_errors(hook_calls.reduce_value), items)
    try:
        are_own = all(type(it) is tuple and not any(it[3:]) and _are_own(it, named) for it in answers)
    except Exception:  # noqa: BLE001 - the same
        return False
    return are_own and not any(it.__callback__ for obj in items for it in weakref.getweakrefs(obj))


def _are_own(parts: Any, named: dict[int, Any]) -> bool:
    """Whether copies of these do as well as the objects themselves. `named` collects those that travel by their names."""
    if ATOMS.issuperset(map(type, parts)):
        return DISKS.carries is None or not any(DISKS.why_it_stays(it) for it in parts if type(it) is str)
    for count, it in zip(list(map(sys.getrefcount, parts)), parts):
        cls: Any = type(it)
        if cls in ATOMS:
            is_own = cls is not str or DISKS.why_it_stays(it) is None
        elif cls is tuple or cls is list:
            is_own = (cls is tuple or count == _ALONE) and _are_own(it, named)
        elif cls is dict:
            is_own = count == _ALONE and _are_own(it.keys(), named) and _are_own(it.values(), named)
        elif is_own := id(it) in named or _has_name(it):
            named[id(it)] = it
        else:
            is_own = known(cls).sharing is Sharing.NOTHING and not known(cls).reduce and values.has_fixed_zone(it)
        if not is_own:
            return False
    return True


def _has_name(it: Any) -> bool:
    if is_a(it, type):
        return not is_notebook_class(it)
    if is_compiled_function(it):
        return is_a(getattr(it, "__self__", None), type, type(None), type(sys))
    return type(it) is type(_has_name) and library_of(it, frozenset({"__main__"})) is not None
