"""The members of a class, as Python's stable ABI shows them: where its instances keep a slot, and its own dictionary."""

from __future__ import annotations

import ctypes
import gc
from collections.abc import Iterator
from contextlib import contextmanager
from types import MemberDescriptorType
from typing import Any

# `Py_tp_members`, and `Py_T_OBJECT_EX`: an object, or null if the slot is empty.
_TABLE, _OBJECT = 72, 16


class _Member(ctypes.Structure):
    _fields_ = (
        ("name", ctypes.c_char_p),
        ("type", ctypes.c_int),
        ("offset", ctypes.c_ssize_t),
        ("flags", ctypes.c_int),
        ("doc", ctypes.c_void_p),
    )


_slot_of = ctypes.PYFUNCTYPE(ctypes.POINTER(_Member), ctypes.c_void_p, ctypes.c_int)(("PyType_GetSlot", ctypes.pythonapi))


def offset_of(slot: Any) -> int:
    """Zero for a descriptor that does not stand for a plain reference."""
    if type(slot) is MemberDescriptorType:
        name = slot.__name__.encode()
        for it in _slot_of(id(slot.__objclass__), _TABLE) or ():
            if it.name in (None, name):
                return it.offset if it.name and it.type == _OBJECT else 0
    return 0


def has_buffer(cls: type) -> bool:
    """Whether its instances lend their memory, by the slot ``bf_getbuffer``."""
    return bool(_slot_of(id(cls), 1))


@contextmanager
def own_dictionary(cls: Any) -> Iterator[dict[str, Any]]:
    """The dictionary behind ``vars(cls)``, for changes that ``setattr`` refuses."""
    own = gc.get_referents(vars(cls))[0]
    # Python's cache of attributes does not keep the old values alive.
    _old = own.copy()
    yield own
    ctypes.PYFUNCTYPE(None, ctypes.py_object)(("PyType_Modified", ctypes.pythonapi))(ctypes.py_object(cls))
