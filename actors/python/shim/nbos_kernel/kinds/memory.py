"""ctypes: libraries, and structures and arrays in their own memory, in that of a bytearray, or in one another's."""

from __future__ import annotations

import ctypes
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context, set_state
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler

_DATA: Any = ctypes.Structure.__mro__[1]


class Data(Kind):
    types = (_DATA,)

    def children(self, data: Any) -> Iterable[Any]:
        owner = _owner(data)
        return [owner, type(data), *(getattr(data, "__dict__", None) or {}).values()]

    def reduce(self, pickler: StatePickler, data: Any) -> Any:
        attributes = dict(getattr(data, "__dict__", None) or {})
        data.__reduce__()  # refuses pointers, which mean nothing in another process
        owner = _owner(data)
        if owner is None:
            return own, (type(data), bytes(memoryview(data).cast("B"))), attributes or None, None, None, set_state
        start = ctypes.addressof(owner) if isinstance(owner, _DATA) else ctypes.addressof(ctypes.c_char.from_buffer(owner))
        return inside, (type(data), owner, ctypes.addressof(data) - start), attributes or None, None, None, set_state


class Library(Kind):
    types = (ctypes.CDLL,)

    def children(self, library: Any) -> Iterable[Any]:
        functions = _functions(library).values()
        return *functions, *(part for it in functions for part in _declared(it).values()), *_others(library).values()

    def reduce(self, pickler: StatePickler, library: Any) -> Any:
        """Without the declared types of its functions, a call would give another value."""
        keeps_errno = library._FuncPtr._flags_ != library._func_flags_
        made = type(library), (library._name, *((ctypes.DEFAULT_MODE, None, True) if keeps_errno else ()))
        if Context.has_older_nodes:
            return made
        functions = {name: (it.__name__, _declared(it)) for name, it in _functions(library).items()}
        return pickler.singleton(library) or (*made, (functions, _others(library)), None, None, declare)

    def digest(self, library: Any) -> Found:
        return f"library {library._name}", [(f".{name}", _declared(it)) for name, it in _functions(library).items()]


def _functions(library: Any) -> dict[str, Any]:
    """A library keeps each function that code has asked it for."""
    return {name: it for name, it in vars(library).items() if type(it) is library._FuncPtr}


def _others(library: Any) -> dict[str, Any]:
    return {name: it for name, it in vars(library).items() if name[:1] != "_" and type(it) is not library._FuncPtr}


def _declared(function: Any) -> dict[str, Any]:
    parts = {"restype": function.restype, "argtypes": function.argtypes}
    return parts | ({"errcheck": function.errcheck} if function.errcheck else {}) | vars(function)


def is_used_library(value: Any) -> bool:
    return is_a(value, ctypes.CDLL) and bool(_functions(value))


class Array(Data):
    types = (ctypes.Array,)

    def digest(self, array: Any) -> Found:
        return f"ctypes array {type(array)._type_.__name__} {type(array)._length_}", [("<memory>", bytes(memoryview(array).cast("B")))]


def _owner(data: Any) -> Any:
    """What the memory of a ctypes object belongs to, if not to itself."""
    if data._b_base_ is not None:
        return data._b_base_
    # `numpy.ctypeslib.as_ctypes` names its array in this attribute.
    if (array := getattr(data, "__dict__", {}).get("__keep")) is not None:
        return array
    kept = data._objects
    views = [it for it in (kept.values() if type(kept) is dict else [kept]) if type(it) is memoryview]
    return views[0].obj if views and not views[0].readonly else None


# What payloads call.


@stored("memory.own")
def own(cls: Any, content: bytes) -> Any:
    return cls.from_buffer_copy(content)


@stored("memory.inside")
def inside(cls: Any, owner: Any, offset: int) -> Any:
    return cls.from_buffer(owner, offset)


@stored("rebuild.declare")
def declare(library: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    for name, (symbol, declared) in state[0].items():
        function = vars(library)[name] = library[symbol]
        for part, it in declared.items():
            setattr(function, part, it)
    vars(library).update(state[1])
