"""Pillow: notebooks keep images by the thousand."""

from __future__ import annotations

from typing import Any

from PIL import Image
from xxhash import xxh3_128

from nbos_kernel.objects.kind import Kind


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
