"""Reads the structures of Pillow's compiled code, whose layout it first measures. Pillow itself shows pixels only as a copy."""

from __future__ import annotations

import ctypes
import struct
from array import array
from contextlib import suppress
from typing import Any

from PIL import Image

from nbos_kernel.internal.kinds.parts import memory_at, words_of
from nbos_kernel.wire.chunks import TRACKED

# These are the fields of each pen: its pixels, and whether it blends or may only read.
PENS = {"ImagingDraw": struct.Struct("P4xi"), "PixelAccess": struct.Struct("Pi")}
# These are the bytes of a pixel, for the modes that Pillow can load from their form in memory.
_SIZES = {"L": 1, "P": 1, "I;16": 2, **dict.fromkeys(("RGB", "RGBA", "RGBX", "CMYK", "I", "F"), 4)}
_WORD = struct.calcsize("P")
# The table of lines is among so many first words of an image's structure.
_FIELDS = 16


def blocks(pixels: Any) -> list[memoryview]:
    """The memory of a large image, from its first line to its last. Empty where a copy has to do."""
    width, height = _SIZES.get(pixels.mode, 0) * pixels.size[0], pixels.size[1]
    if _LINES is None or width * height < TRACKED:
        return []
    table = ctypes.c_size_t.from_address(words_of(pixels)[0] + _LINES).value
    lines, starts = array("L", ctypes.string_at(table, _WORD * height)), [0]
    if lines != array("L", range(lines[0], lines[0] + width * height, width)):
        starts += [at for at in range(1, height) if lines[at] != lines[at - 1] + width]
    # A mapped file can have its lines from the bottom up, or with gaps.
    if width * height < TRACKED * len(starts):
        return []
    return [_view(pixels, lines[first], width * (end - first)) for first, end in zip(starts, [*starts[1:], height])]


def parts_of(pen: Any) -> tuple[Any, ...]:
    """The arguments of `make_pen` after the name. Empty with an unknown layout."""
    if not _ARE_PENS_KNOWN:
        return ()
    address, flag = _fields(pen)
    return ctypes.cast(address, ctypes.py_object).value, flag


def make_pen(name: str, pixels: Any, flag: int) -> Any:
    return pixels.pixel_access(flag) if name == "PixelAccess" else Image.core.draw(pixels, flag)


def _view(pixels: Any, address: int, size: int) -> memoryview:
    # Each length would make a class of its own, so all views are cut from one array.
    memory: Any = (ctypes.c_ubyte * (1 << 40)).from_address(address)
    memory.owner = pixels
    return memoryview(memory).cast("B")[:size].toreadonly()


def _fields(pen: Any) -> tuple[int, ...]:
    fields = PENS[type(pen).__name__]
    return fields.unpack(ctypes.string_at(id(pen) + object.__basicsize__, fields.size))


def _measure_pens() -> bool:
    pixels = Image.new("RGB", (1, 1)).im
    with suppress(Exception):  # another version may make them in another way
        return all(_fields(make_pen(name, pixels, flag)) == (id(pixels), flag) for name in PENS for flag in (0, 1))
    return False


def _measure_lines() -> int | None:
    """The offset of the field that leads to the lines in every mode."""
    offsets = set(range(0, _WORD * _FIELDS, _WORD))
    for mode in ("L", "I;16", "RGBA"):
        content = bytes(range(1, 1 + 2 * 8 * _SIZES[mode]))
        pixels = Image.frombytes(mode, (8, 2), content).im
        offsets = {it for it in offsets if _two_lines(words_of(pixels)[0] + it, len(content) // 2) == content}
    return min(offsets, default=None)


def _two_lines(field: int, width: int) -> bytes:
    table = _word_at(field)
    return b"".join(memory_at(_word_at(table + it), width) for it in (0, _WORD))


def _word_at(address: int) -> int:
    return found[0] if (found := array("L", memory_at(address, _WORD))) else 0


_ARE_PENS_KNOWN, _LINES = _measure_pens(), _measure_lines()
