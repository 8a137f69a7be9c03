"""Fingerprints a column in place, through Arrow's C stream interface. This needs no pyarrow, and reads only the rows of a slice."""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from ctypes import POINTER, c_char_p, c_int, c_int64, c_size_t, c_void_p
from typing import Any

from nbos_kernel.internal.objects.layouts import IN_THIS_SCAN

# The bytes of one value, by the beginning of its format. `_pl` stands for the integers of polars with 128 bits.
_WIDTHS = {
    1: ("c", "C"),
    2: ("s", "S", "e"),
    4: ("i", "I", "f", "tdD"),
    8: ("l", "L", "g", "ts", "tD", "ttn"),
    16: ("d:", "_pli128", "_plu128"),
}
_VIEW = 16
_RELEASE, _GET = ctypes.PYFUNCTYPE(None, c_void_p), ctypes.PYFUNCTYPE(c_int, c_void_p, c_void_p)
_pointer_in = ctypes.PYFUNCTYPE(c_void_p, ctypes.py_object, c_char_p)(("PyCapsule_GetPointer", ctypes.pythonapi))
_memory_at = ctypes.PYFUNCTYPE(ctypes.py_object, c_size_t, c_size_t, c_int)(("PyMemoryView_FromMemory", ctypes.pythonapi))
_READ_ONLY = 0x100


class _Schema(ctypes.Structure):
    pass


class _Array(ctypes.Structure):
    pass


class _Stream(ctypes.Structure):
    _fields_ = ("get_schema", _GET), ("get_next", _GET)


def _ending(cls: Any) -> list[Any]:
    return [("children", POINTER(POINTER(cls))), ("dictionary", POINTER(cls)), ("release", _RELEASE), ("private_data", c_void_p)]


def _fields(names: str, cls: Any) -> list[Any]:
    return [(name, cls) for name in names.split()]


_Schema._fields_ = _fields("format name metadata", c_char_p) + _fields("flags n_children", c_int64) + _ending(_Schema)
_Array._fields_ = [*_fields("length null_count offset n_buffers n_children", c_int64), ("buffers", POINTER(c_size_t)), *_ending(_Array)]


def fingerprint(column: Any, digest: Callable[[Any], bytes]) -> bytes:
    """Covers the values and the chunks, but neither the name nor the type. Raises `TypeError` for an unknown layout."""
    IN_THIS_SCAN[id(column)] = column  # no other texts may take the addresses of its own
    capsule = column.__arrow_c_stream__()
    stream = _Stream.from_address(address := _pointer_in(capsule, b"arrow_array_stream"))
    schema, chunk, found = _Schema(), _Array(), []
    try:
        error = stream.get_schema(address, ctypes.addressof(schema))
        while not (error := error or stream.get_next(address, ctypes.addressof(chunk))) and chunk.release:
            found.append(_rows(schema, chunk, 0, chunk.length, digest))
            chunk.release(ctypes.addressof(chunk))
    finally:
        for it in (schema, chunk):
            if it.release:
                it.release(ctypes.addressof(it))
    if error:
        raise TypeError(error)
    return b"".join(found)


def _rows(schema: Any, array: Any, start: int, count: int, digest: Callable[[Any], bytes]) -> bytes:
    form, buffers, found = schema.format.decode(), array.buffers[: array.n_buffers], b"%d," % count
    if form == "n" or not count:
        return found
    if schema.dictionary:  # it may be made for this export, and another one at its address for the next
        raise TypeError(form)
    start += array.offset
    for bits in filter(None, buffers[: 2 if form == "b" else 1]):
        found += b"%d" % (start % 8) + digest(_memory_at(bits + start // 8, (start % 8 + count + 7) // 8, _READ_ONLY))
    if form in ("vu", "vz"):
        return found + digest(_memory_at(buffers[1] + _VIEW * start, _VIEW * count, _READ_ONLY)) + _texts(buffers[2:], digest)
    if form == "+L":
        offsets = _memory_at(buffers[1] + 8 * start, 8 * (count + 1), _READ_ONLY).cast("q")
        found, start, count = found + digest(offsets), offsets[0], offsets[-1] - offsets[0]
    elif form.startswith(("+s", "+w:")):
        each = int(form[3:] or 1)
        # Older versions of polars cut the children of a slice, and give it an offset too.
        if any(it[0].length < each * (array.offset + array.length) for it in array.children[: array.n_children]):
            raise TypeError(form)
        start, count = start * each, count * each
    elif form != "b":
        width = _width(form)
        return found + digest(_memory_at(buffers[1] + width * start, width * count, _READ_ONLY))
    return found + b"".join(_rows(schema.children[it][0], array.children[it][0], start, count, digest) for it in range(array.n_children))


def _width(form: str) -> int:
    for width, beginnings in _WIDTHS.items():
        if form.startswith(beginnings):
            return width
    raise TypeError(form)


def _texts(buffers: list[int], digest: Callable[[Any], bytes]) -> bytes:
    """The last buffer has the sizes of the others. All parts of a column share these, so a scan reads them once."""
    if len(buffers) < 2:
        return b""
    pieces = list(zip(buffers, _memory_at(buffers[-1], 8 * (len(buffers) - 1), _READ_ONLY).cast("q")))
    known = IN_THIS_SCAN.setdefault(id(_texts), {})
    known.update({it: digest(_memory_at(*it, _READ_ONLY)) if it[1] else b"" for it in set(pieces).difference(known)})
    return digest(b"".join(map(known.__getitem__, pieces)))
