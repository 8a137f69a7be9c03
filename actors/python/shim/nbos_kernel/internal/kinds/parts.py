"""Variables that name a part of another variable's compiled object.

A part keeps its owner alive, so its memory has the owner's address. If its pickle leaves the owner out, the copies would be separate.
A part may also be the value of one of the owner's *fields*, the attributes that compiled code stores. Its copy is read from there.
"""

from __future__ import annotations

import ctypes
import gc
import itertools
import os
import pickle
import warnings
from collections.abc import Iterable
from contextlib import suppress
from types import FunctionType, GetSetDescriptorType
from typing import Any

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.objects import bindings, by_class, layouts
from nbos_kernel.kinds import instances, pickle_hooks
from nbos_kernel.objects.kind import Call, known
from nbos_kernel.objects.libraries import library_of

# A search follows so many parts of parts.
_MOST = 16
# The levels of containers in a reduce value in which another object is looked for.
_LEVELS = 4
# Linux gives a process its memory here.
ADDRESSES = range(1 << 46, 1 << 48)
# The Python of Debian and Ubuntu lies at a low address, and `malloc` gives the memory behind it. Other Pythons make this range empty.
_LOW_ADDRESSES = range(id(None) // 16 * 16, 1 << 34, 16)
_LIBC = ctypes.CDLL(None)


def may_point(number: int) -> bool:
    """A number in either range can be a pointer. A search in the notebook's data takes only `ADDRESSES`, where few values lie."""
    return number in ADDRESSES or number in _LOW_ADDRESSES


def is_mapped(address: int) -> bool:
    page = ctypes.c_void_p(address - address % os.sysconf("SC_PAGE_SIZE"))
    return bool(_LIBC.mincore(page, ctypes.c_size_t(1), ctypes.create_string_buffer(1)) == 0)


def words_of(obj: Any) -> list[int]:
    """The fields of a compiled object. They are only compared, because any of them may be no address."""
    if (address := bindings.address_outside(obj)) is not None:
        return [address]
    count = (type(obj).__basicsize__ - object.__basicsize__) // ctypes.sizeof(ctypes.c_size_t)
    return list((ctypes.c_size_t * count).from_address(id(obj) + object.__basicsize__))


def memory_at(address: int, size: int) -> bytes:
    """A wrong address gives fewer bytes, where a direct read would crash."""
    with suppress(OSError, OverflowError), open("/proc/self/mem", "rb", buffering=0) as file:
        return os.pread(file.fileno(), size, address)
    return b""


def has_fields(obj: Any) -> bool:
    """SWIG gives no arrays, and leaks a copy of some fields at each read."""
    cls: Any = type(obj)
    return bool(_fields(cls)) and bindings.binder_of(cls) is not bindings.Binder.SWIG


def fields_of(obj: Any) -> dict[str, Any]:
    return read_fields(obj) if _library(obj) else {}


def read_fields(obj: Any) -> dict[str, Any]:
    """Only attributes that can be set are read, because any other may be a long computation."""
    found = {}
    for name, field in _fields(type(obj)).items():
        with suppress(Exception), warnings.catch_warnings():
            warnings.simplefilter("ignore")
            found[name] = hook_calls.SILENCE.call(field.__get__, obj)
    return found


def read_from_owners(variables: dict[str, Any]) -> dict[str, Call]:
    """The variables of a group that are fields of others, each with the call that reads it."""
    calls: dict[int, Call] = {}
    holders = set[int]()
    compiled = [it for it in variables.values() if _library(it)]
    for part, owner in itertools.permutations(compiled, 2):
        if id(owner) not in calls and id(part) not in holders and (name := _field_with(owner, part)):
            with suppress(Exception):  # an object without a pickle is pinned by itself
                if not _gives(owner, part) and pickle.dumps(getattr(owner, name)) == pickle.dumps(part):
                    calls[id(part)] = Call(getattr, owner, name)
                    holders.add(id(owner))
    return {name: calls[id(it)] for name, it in variables.items() if id(it) in calls}


def owners(part: Any, candidates: Iterable[Any]) -> list[Any]:
    """The candidates of its library to which compiled code of this object refers, also through other parts."""
    library = _library(part)
    if library is None:
        return []
    chain, addresses = [part], set[int]()
    for it in chain:
        hidden = set(words_of(it)).difference(map(id, instances.all_attributes(it).values()), addresses)
        addresses |= hidden
        chain += [other for other in gc.get_referents(it) if id(other) in hidden and _library(other) == library][: _MOST - len(chain)]
    return [it for it in list(candidates) if id(it) in addresses and it is not part and _library(it) == library]


def relatives(obj: Any, candidates: Iterable[Any]) -> list[Any]:
    """Its owners among the candidates, and its fields."""
    if (library := _library(obj)) is None:
        return []
    others = [it for it in list(candidates) if _library(it) == library]
    return owners(obj, others) + [it for it in others if _field_with(it, obj) or _field_with(obj, it)]


def inseparable(variables: dict[str, Any]) -> dict[str, str]:
    """The variables of a group that have to stay here together, each with the reason."""
    found = {}
    for name, part in variables.items():
        for owner in owners(part, variables.values()):
            with suppress(Exception):  # an object without a pickle is pinned by itself
                if not _gives(part, owner) and not _gives(owner, part):
                    names = [other for other, it in variables.items() if it is owner]
                    found.update(dict.fromkeys((name, *names), f"'{name}' is a part of '{names[0]}', and their copies would be separate"))
    return found


def is_value(cls: Any) -> bool:
    """Whether the class's own hash and pickle show that its instances are values."""
    return cls.__hash__ not in (None, object.__hash__) and any(name in vars(it) for it in cls.__mro__[:-1] for name in pickle_hooks.HOOKS)


def _field_with(owner: Any, part: Any) -> str | None:
    """A field may give a new object each time, which points to the same memory."""
    for name, it in () if type(owner) is type(part) else fields_of(owner).items():
        if it is part or (type(it) is type(part) and _first_address(it) == (_first_address(part) or -1)):
            return name
    return None


def _first_address(obj: Any) -> int | None:
    """Later words may never have been written. Cython begins all objects of a class with the same table."""
    return None if hasattr(type(obj), "__pyx_vtable__") else next((it for it in words_of(obj) if may_point(it) and it != id(None)), None)


@by_class.cached
def _fields(cls: Any) -> dict[str, Any]:
    found = ((name, it) for base in cls.__mro__[-2::-1] if library_of(base) for name, it in vars(base).items() if name[0] != "_")
    return {name: it for name, it in found if _has_compiled_setter(it)}


def _has_compiled_setter(it: Any) -> bool:
    if type(it) is GetSetDescriptorType:
        # Its last word points to a name, a getter and a setter.
        return bool((ctypes.c_size_t * 3).from_address(words_of(it)[-1])[2])
    return type(it) is property and it.fset is not None and type(it.fset) is not FunctionType


def _gives(obj: Any, other: Any) -> bool:
    """Whether the pickle of one object has the other, or a part of it."""
    return any(it is other or owners(it, (other,)) for it in pickle_hooks.contents(hook_calls.reduce_value(obj), _LEVELS))


def _library(obj: Any) -> str | None:
    cls: Any = type(obj)
    return _library_of_compiled(cls)


@by_class.cached
def _library_of_compiled(cls: Any) -> str | None:
    """None for a class of Python, one with a kind, and one of values."""
    library = library_of(cls)
    if library is None or issubclass(cls, type) or known(cls).reduce or is_value(cls):
        return None
    return None if layouts.is_only_attributes(cls) or cls.__itemsize__ else library
