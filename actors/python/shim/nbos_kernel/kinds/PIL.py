"""Pillow: notebooks keep images by the thousand."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from PIL import Image
from xxhash import xxh3_128

from nbos_kernel.internal.objects.layouts import DESCRIBERS
from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler

# An image of up to so many bytes, with attributes of these classes, becomes a node of a heap.
_SMALL, _PLAIN = 1 << 18, ATOMS | {dict}


class Opened(Kind):
    """The hook of an image reads the pixels. It leaves out all else that a file has told, and makes the palette anew."""

    types = ("PIL.Image.Image",)

    def reduce(self, pickler: StatePickler, image: Any) -> Any:
        reduced = pickler.ordinary(image)
        if len(reduced) < 3:
            return reduced  # it is pinned
        rest = {name: it for name, it in vars(image).items() if name not in ("im", "_im", "map")}
        if image.mode[:1] != "P" or Context.has_older_nodes:
            return *reduced[:2], (None, reduced[2], {name: it for name, it in rest.items() if name != "palette"}), None, None, set_whole
        return *reduced[:2], (with_palette, (reduced[2], *_palette(image.im)), rest), None, None, set_whole

    def digest(self, image: Any) -> Found:
        return f"image {image.mode} {image.size}", attributes(image, frozenset({"map"}))


class Pixels(Kind):
    types = ("builtins.ImagingCore",)

    def state(self, pixels: Any, digest: Any) -> Any:
        mode, size, hasher = pixels.mode, pixels.size, xxh3_128()
        is_whole = _read(pixels, hasher.update)
        palette = mode[0] == "P" and _palette(pixels)
        return (mode, size, hasher.digest(), palette, sys.getrefcount(pixels)) if is_whole else None


def describe(image: Any) -> tuple[Any, ...]:
    """For a small image that has its pixels to itself."""
    if _holders(image) != _PRIVATE:
        return ()
    own, parts = dict(vars(image)), list[bytes]()
    pixels, size = own.pop("_im"), own.pop("_size")
    if not _PLAIN.issuperset(map(type, own.values())) or image.readonly or 4 * size[0] * size[1] > _SMALL or pixels.mode[0] == "P":
        return ()
    is_whole = all(size) and pixels.size == size and _read(pixels, parts.append)
    return (b"".join(parts), (small, pixels.mode, *size, *own, *own.values())) if is_whole else ()


def _palette(pixels: Any) -> tuple[bytes, str]:
    mode = pixels.getpalettemode()
    try:
        return pixels.getpalette(mode, mode), mode
    except TypeError:  # Pillow 13.1 takes only the form of the result
        return pixels.getpalette(mode), mode


def _holders(image: Any) -> tuple[Any, ...]:
    return sys.getrefcount(vars(image)), sys.getrefcount(vars(image).get("_im")), type(vars(image).get("_im"))


def _read(pixels: Any, take: Callable[[bytes], None]) -> bool:
    encoder, status = Image.core.raw_encoder(pixels.mode, _as_in_memory(pixels.mode)), 0
    encoder.setimage(pixels, (0, 0, *pixels.size))
    while not status:
        _, status, data = encoder.encode(max(1 << 16, 4 * pixels.size[0]))
        take(data)
    return status > 0


def _as_in_memory(mode: str) -> str:
    """The encoder copies this form fastest."""
    return "RGBX" if mode == "RGB" else mode


@stored("PIL.with_palette")
def with_palette(image: Any, state: tuple[Any, bytes, str]) -> None:
    """The pixels have a palette of their own. The hook drops its transparency, and may leave it to be set later."""
    image.__setstate__(state[0])
    image.putpalette(*state[1:])
    Image.Image.load(image)


@stored("PIL.small")
def small(content: bytes, mode: str, width: int, height: int, *attributes: Any) -> Any:
    image = Image.frombytes(mode, (width, height), content, "raw", _as_in_memory(mode))
    vars(image).update(zip(attributes, attributes[len(attributes) // 2 :]))
    return image


_PRIVATE = _holders(Image.new("L", (1, 1)))
if _PRIVATE[-1] is not type(None):  # before Pillow 11 the pixels have another name
    DESCRIBERS[Image.Image] = describe
