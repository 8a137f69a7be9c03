"""Finds where the instances of a class keep a slot. The table of a class's members is part of Python's stable ABI."""

from __future__ import annotations

import ctypes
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
