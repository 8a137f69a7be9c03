"""Pillow: notebooks keep images by the thousand."""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from PIL import Image
from xxhash import xxh3_128

from nbos_kernel.internal.kinds import pixel_memory
from nbos_kernel.internal.objects.layouts import DESCRIBERS
from nbos_kernel.kinds import instances
from nbos_kernel.kinds.files import carry
from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects.classify import ATOMS
from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# An image of up to so many bytes, with attributes of these classes, becomes a node of a heap.
_SMALL, _PLAIN = 1 << 18, ATOMS | {dict}
# A file with one frame has at most so many bytes. One with many frames may be far larger than memory, and stays on its disk.
_HEAD, _MOST_A_PIXEL = 1 << 20, 8


class Picture(Kind):
    """An image travels by its attributes. Its hook would decode the whole file, after which `draft` and `verify` come too late."""

    types = ("PIL.Image.Image",)

    def reduce(self, pickler: StatePickler, image: Any) -> Any:
        if Context.has_older_nodes:
            reduced = pickler.ordinary(image)
            rest = {name: it for name, it in vars(image).items() if name not in ("im", "_im", "map", "palette")}
            return reduced if len(reduced) < 3 else (*reduced[:2], (None, reduced[2], rest), None, None, set_whole)
        _secure_source(image)
        own = instances.all_attributes(image) | dict.fromkeys(_spent(image))
        return instances.instance, (type(image), object), (None, None, own), None, None, set_whole

    def digest(self, image: Any) -> Found:
        return f"image {image.mode} {image.size}", attributes(image, _spent(image))


class Pixels(Kind):
    types = ("builtins.ImagingCore",)

    def reduce(self, pickler: StatePickler, pixels: Any) -> Any:
        if Context.has_older_nodes:
            return pickler.ordinary(pixels)
        mode, parts = pixels.mode, list[Any](map(pickle.PickleBuffer, pixel_memory.blocks(pixels)))
        form = _as_in_memory(mode) if parts else mode
        if not parts and all(pixels.size) and not _read(pixels, parts.append, form):
            return pickler.pin(pixels, "Pillow cannot read its pixels")
        return core, (mode, pixels.size, form, parts, mode[0] == "P" and _palette(pixels))

    def state(self, pixels: Any, digest: Any) -> Any:
        mode, size, hasher = pixels.mode, pixels.size, xxh3_128()
        prints = b"".join(map(digest, pixel_memory.blocks(pixels)))
        is_whole = prints or _read(pixels, hasher.update, _as_in_memory(mode))
        palette = mode[0] == "P" and _palette(pixels)
        return (mode, size, prints or hasher.digest(), palette, sys.getrefcount(pixels)) if is_whole else None

    def digest(self, pixels: Any) -> Found:
        hasher = xxh3_128()
        if all(pixels.size):
            _read(pixels, hasher.update, pixels.mode)
        return f"pixels {pixels.mode} {pixels.size} {hasher.hexdigest()} {pixels.mode[0] == 'P' and _palette(pixels)}", []


class Pen(Kind):
    """The compiled part of an `ImageDraw`, and the result of ``image.load()``. Both hide the pixels that they write to."""

    types = tuple(f"builtins.{it}" for it in pixel_memory.PENS)

    def children(self, pen: Any) -> tuple[Any, ...]:
        return pixel_memory.parts_of(pen)[:1]

    def reduce(self, pickler: StatePickler, pen: Any) -> Any:
        if Context.has_older_nodes or not (parts := pixel_memory.parts_of(pen)):
            return pickler.ordinary(pen)
        return pen_over, (type(pen).__name__, *parts)

    def digest(self, pen: Any) -> Found:
        return type(pen).__name__, list(zip((".pixels", ".flag"), pixel_memory.parts_of(pen)))


class Font(Kind):
    """The hook of a font from memory, such as the default one, passes a file that it has read to its end."""

    types = ("PIL.ImageFont.FreeTypeFont",)

    def reduce(self, pickler: StatePickler, font: Any) -> Any:
        if "font_bytes" not in vars(font):
            return pickler.whole(font)
        state = [io.BytesIO(font.font_bytes), *font.__getstate__()[1:]]
        rest = {name: it for name, it in vars(font).items() if name not in ("font", "font_bytes")}
        return instances.instance, (type(font), object), (None, state, rest), None, None, set_whole


def _spent(image: Any) -> frozenset[str]:
    """These attributes have given the pixels, and no copy needs them."""
    own = vars(image)
    return frozenset(own.keys() & ({"map", "_decoder"} if own.get("n_frames") == 1 else {"map"}))


def _secure_source(image: Any) -> None:
    """The pixels that are still to be read must not depend on a file, which may be gone before a copy needs it."""
    own = vars(image)
    file, has_pixels = own.get("fp"), own.get("_im", own.get("im")) is not None
    is_open = file is not None and not getattr(file, "closed", False)
    is_own = type(file) is io.BufferedReader and own.get("_exclusive_fp")
    if has_pixels and not own.get("tile"):
        return
    if "_decoder" in own or (is_open and not is_own and type(file) is not io.BytesIO):
        image.load()
    elif is_open and is_own and not has_pixels:
        carry(file, _HEAD + _MOST_A_PIXEL * image.width * image.height)


def describe(image: Any) -> tuple[Any, ...]:
    """For a small image that has its pixels to itself."""
    if _holders(image) != _PRIVATE:
        return ()
    own, parts = dict(vars(image)), list[bytes]()
    pixels, size = own.pop("_im"), own.pop("_size")
    if not _PLAIN.issuperset(map(type, own.values())) or image.readonly or 4 * size[0] * size[1] > _SMALL or pixels.mode[0] == "P":
        return ()
    is_whole = all(size) and pixels.size == size and _read(pixels, parts.append, _as_in_memory(pixels.mode))
    return (b"".join(parts), (small, pixels.mode, *size, *own, *own.values())) if is_whole else ()


def _palette(pixels: Any) -> tuple[bytes, str]:
    mode = pixels.getpalettemode()
    try:
        return pixels.getpalette(mode, mode), mode
    except TypeError:  # Pillow 13.1 takes only the form of the result
        return pixels.getpalette(mode), mode


def _holders(image: Any) -> tuple[Any, ...]:
    return sys.getrefcount(vars(image)), sys.getrefcount(vars(image).get("_im")), type(vars(image).get("_im"))


def _read(pixels: Any, take: Callable[[bytes], None], form: str) -> bool:
    encoder, status = Image.core.raw_encoder(pixels.mode, form), 0
    encoder.setimage(pixels, (0, 0, *pixels.size))
    while not status:
        _, status, data = encoder.encode(max(1 << 16, 4 * pixels.size[0]))
        take(data)
    return status > 0


def _as_in_memory(mode: str) -> str:
    """The encoder copies this form fastest."""
    return "RGBX" if mode == "RGB" else mode


@stored("PIL.core")
def core(mode: str, size: tuple[int, int], form: str, parts: list[Any], palette: Any) -> Any:
    image = Image.frombytes(mode, size, b"".join(parts), "raw", form)
    if palette:
        image.putpalette(*palette)
        image.load()
    return image.im


@stored("PIL.pen_over")
def pen_over(name: str, pixels: Any, flag: int) -> Any:
    return pixel_memory.make_pen(name, pixels, flag)


@stored("PIL.with_palette")
def with_palette(image: Any, state: tuple[Any, bytes, str]) -> None:
    """Only older state names this."""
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
