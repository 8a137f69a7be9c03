"""ctypes makes one class for each sort of array, pointer and callback, and refuses an equal copy of it as the type of an argument."""

from __future__ import annotations

import ctypes
import functools
import sys
from typing import Any

from nbos_kernel.stored import stored

_CALLBACK: Any = ctypes.CFUNCTYPE(None)
# The class of a number has these attributes for its two byte orders.
_NATIVE, _SWAPPED = ("__ctype_le__", "__ctype_be__")[:: 1 if sys.byteorder == "little" else -1]


def is_its_metaclass(meta: type) -> bool:
    return meta.__module__ in ("_ctypes", "ctypes._endian")


def recipe(cls: Any) -> tuple[Any, tuple[Any, ...]] | None:
    """The call for which ctypes gives this class, if there is one."""
    if not is_its_metaclass(type(cls)):
        return None
    own = vars(cls)
    if own.get(_NATIVE, cls) is not cls and vars(own[_NATIVE]).get(_SWAPPED) is cls:
        return getattr, (own[_NATIVE], _SWAPPED)
    if cls.__bases__ == (ctypes.Array,) and cls.__name__.endswith(f"_Array_{cls._length_}"):
        return array_of, (cls._type_, cls._length_)
    if cls.__bases__ == (ctypes._Pointer,) and "_type_" in own and ctypes.POINTER(own["_type_"]) is cls:
        return ctypes.POINTER, (own["_type_"],)
    if cls.__qualname__ == _CALLBACK.__qualname__:
        make = functools.partial(ctypes.CFUNCTYPE, use_errno=cls._flags_ != _CALLBACK._flags_)
        types = cls._restype_, *cls._argtypes_
        return (make, types) if make(*types) is cls else None  # older state has copies
    return None


def leads_back(cls: Any) -> bool:
    """Whether the fields of a structure lead to itself, as those of a linked list do."""
    met = [cls]
    for it in met:
        below = made[1] if (made := recipe(it)) else [field[1] for field in vars(it).get("_fields_", ())]
        if cls in below:
            return True
        met += [part for part in below if isinstance(part, type) and part not in met]
    return False


@stored("memory.array_of")
def array_of(item: Any, length: int) -> Any:
    made = item * length
    made.__module__ = "__main__"  # where a cell makes it
    return made
