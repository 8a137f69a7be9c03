"""The scanner: the native library of ``actors/python/scanner``, which lies beside this package."""

from __future__ import annotations

import ctypes
import os
import sys
from pathlib import Path

# "off" keeps the library from loading, and "no-pages" keeps it from tracking written pages.
SWITCH = os.environ.get("NBOS_SCANNER", "")


def _load() -> tuple[ctypes.PyDLL | None, str]:
    """The library, or the reason why there is none."""
    if SWITCH == "off":
        return None, "NBOS_SCANNER is off"
    if sys.implementation.name != "cpython" or "t" in sys.abiflags or object.__basicsize__ != 16:
        return None, "it needs an ordinary 64-bit build of CPython"
    try:
        return ctypes.PyDLL(str(Path(__file__).parents[3] / "nbos-scanner.so")), ""
    except OSError as error:
        return None, str(error)


LIBRARY, WHY_MISSING = _load()
