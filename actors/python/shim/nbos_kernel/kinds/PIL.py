"""Pillow: notebooks keep images by the thousand."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from PIL import Image
from xxhash import xxh3_128

from nbos_kernel.kinds.pickle_hooks import set_whole
from nbos_kernel.objects.digests import attributes
from nbos_kernel.objects.kind import Found, Kind

if TYPE_CHECKING:
    from nbos_kernel.graph.pickler import StatePickler


class Opened(Kind):
    """Its hook reads the pixels, and leaves out all else that the file has told."""

    types = ("PIL.ImageFile.ImageFile",)

    def reduce(self, pickler: StatePickler, image: Any) -> Any:
        reduced = pickler.ordinary(image)
        if len(reduced) < 3:
            return reduced  # it is pinned
        rest = {name: it for name, it in vars(image).items() if name not in ("im", "_im", "map")}
        return *reduced[:2], (None, reduced[2], rest), None, None, set_whole

    def digest(self, image: Any) -> Found:
        return f"image {image.mode} {image.size}", attributes(image, frozenset({"map"}))


class Pixels(Kind):
    types = ("builtins.ImagingCore",)

    def state(self, pixels: Any, digest: Any) -> Any:
        """RGB lies in memory as RGBX, and the encoder copies that fastest."""
        mode, size, hasher, status = pixels.mode, pixels.size, xxh3_128(), 0
        encoder = Image.core.raw_encoder(mode, "RGBX" if mode == "RGB" else mode)
        encoder.setimage(pixels, (0, 0, *size))
        while not status:
            _, status, data = encoder.encode(max(1 << 16, 4 * size[0]))
            hasher.update(data)
        return (mode, size, hasher.digest(), mode[0] == "P" and pixels.getpalette("RGBA", "RGBA")) if status > 0 else None
