"""Hugging Face's tokenizers: a batch has one compiled object for each of its texts."""

from __future__ import annotations

import ctypes
import json
from collections.abc import Callable
from typing import Any

import tokenizers

from nbos_kernel.internal.objects.layouts import CONSTANTS, Constant
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.objects.digests import attributes, hash_of
from nbos_kernel.objects.kind import Found, Kind

# A pickle has about so many bytes for each token.
_TOKEN = 32


class Encoding(Kind):
    types = ("tokenizers.Encoding",)

    def state(self, encoding: Any, digest: Any) -> Any:
        return encoding.__getstate__()

    def digest(self, encoding: Any) -> Found:
        """Its hook writes the ranges of a pair of texts in a random order."""
        return f"encoding {hash_of(json.dumps(json.loads(encoding.__getstate__()), sort_keys=True).encode())}", attributes(encoding)


def _have_attributes(items: list[Any]) -> bool:
    return bool(tokenizers.Encoding.__dictoffset__) and any(map(vars, items))


def _column(items: list[Any]) -> list[Any]:
    if _have_attributes(items):
        raise Refused
    return items


def _flags(items: list[Any]) -> Callable[[], bytes]:
    """No method writes a token. Those that pad or cut change the lengths and the addresses of the vectors, which lie in the object."""
    fields = ctypes.c_char * (tokenizers.Encoding.__basicsize__ - object.__basicsize__)
    views = [fields.from_address(id(it) + object.__basicsize__) for it in items]
    return lambda: b"" if _have_attributes(items) else b"".join(views)


CONSTANTS[tokenizers.Encoding] = Constant(lambda it: _TOKEN * len(it), _column, _flags)
