"""ctypes makes one class for each sort of array, pointer and callback, and refuses an equal copy of it as the type of an argument."""

from __future__ import annotations

import ctypes
import functools
from typing import Any

from nbos_kernel.stored import stored

_CALLBACK: Any = ctypes.CFUNCTYPE(None)


def recipe(cls: Any) -> tuple[Any, tuple[Any, ...]] | None:
    """The call for which ctypes gives this class, if there is one."""
    if type(cls).__module__ != "_ctypes":
        return None
    own = vars(cls)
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
