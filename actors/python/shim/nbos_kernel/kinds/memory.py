"""ctypes: structures and arrays in their own memory, in that of a bytearray, or in one another's."""

from __future__ import annotations

import ctypes
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import set_state
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

_DATA: Any = ctypes.Structure.__mro__[1]


class Data(Kind):
    types = (_DATA,)

    def children(self, data: Any) -> Iterable[Any]:
        """A pointer or a callback keeps its target among its `_objects`."""
        return [_owner(data), data._objects, type(data), *(getattr(data, "__dict__", None) or {}).values()]

    def reduce(self, pickler: StatePickler, data: Any) -> Any:
        if callable(data) and (named := pickler.singleton(data)) is not None:  # `memset`
            return named
        attributes = dict(getattr(data, "__dict__", None) or {})
        try:
            _DATA.__reduce__(data)  # refuses pointers, which mean nothing in another process
        except ValueError:
            if not data._b_needsfree_ or type(data).__reduce__ is _DATA.__reduce__:
                raise
            return pickler.whole(data)
        data.__reduce__()  # a derived class may refuse too
        owner = _owner(data)
        if owner is None:
            return own, (type(data), bytes(memoryview(data).cast("B"))), attributes or None, None, None, set_state
        start = ctypes.addressof(owner) if isinstance(owner, _DATA) else ctypes.addressof(ctypes.c_char.from_buffer(owner))
        return inside, (type(data), owner, ctypes.addressof(data) - start), attributes or None, None, None, set_state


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
