"""Hugging Face's tokenizers: a pickle has the whole vocabulary, and a batch has one compiled object for each of its texts."""

from __future__ import annotations

import ctypes
import json
import pickle
from collections.abc import Callable
from contextlib import suppress
from types import GetSetDescriptorType
from typing import Any

import tokenizers

from nbos_kernel.internal.kinds import hook_calls
from nbos_kernel.internal.kinds.parts import memory_at, words_of
from nbos_kernel.internal.objects.layouts import CONSTANTS, Constant
from nbos_kernel.internal.objects.scanner import Refused
from nbos_kernel.objects.digests import attributes, hash_of
from nbos_kernel.objects.kind import Found, Kind

# A pickle has about so many bytes for each token.
_TOKEN = 32
# These bytes of a model's memory lie between its lock and its cache, which both change when it is used.
_MODEL = range(24, 256)
# The random keys of Rust's hash tables are such numbers. Addresses and lengths are smaller, and markers larger.
_RANDOM = range(1 << 56, 255 << 56)
# By the memory of their models, the settings and the reduce values of so many tokenizers are kept. The last one used comes last.
_KEPT = 8
_ANSWERS: dict[bytes, tuple[bytes, Any]] = {}


class Encoding(Kind):
    types = ("tokenizers.Encoding",)

    def state(self, encoding: Any, digest: Any) -> Any:
        return encoding.__getstate__()

    def digest(self, encoding: Any) -> Found:
        """Its hook writes the ranges of a pair of texts in a random order."""
        return f"encoding {hash_of(json.dumps(json.loads(encoding.__getstate__()), sort_keys=True).encode())}", attributes(encoding)


def _answer(tokenizer: Any) -> Any:
    """The hook takes up to a second. Only a training changes a model's vocabulary, and that makes new tables with new random keys."""
    if (outline := _outline(tokenizer)) is None:
        return tokenizer.__reduce_ex__(5)
    memory, settings = outline
    kept = _ANSWERS.pop(memory, None)
    if kept is None or kept[0] != settings or Kind.distrusts:
        kept = settings, tokenizer.__reduce_ex__(5)
        if _outline(tokenizer) != outline:
            return kept[1]  # a thread is at work
    _ANSWERS[memory] = kept
    for old in list(_ANSWERS)[:-_KEPT]:
        del _ANSWERS[old]
    return kept[1]


def _outline(tokenizer: Any) -> tuple[bytes, bytes] | None:
    """The memory of its model, and all other settings. None if a part is written in Python, or if the version hides either."""
    with suppress(Exception):
        model = tokenizer.model
        memory = memory_at(words_of(model)[0] + _MODEL.start, len(_MODEL))
        if sum(it in _RANDOM for it in memoryview(memory).cast("Q")) >= 2:
            return memory, pickle.dumps([_fields(tokenizer), _fields(model), sorted(tokenizer.get_added_tokens_decoder().items())])
    return None


def _fields(it: Any) -> list[Any]:
    fields = (field for name, field in vars(type(it)).items() if name not in ("model", "__dict__"))
    return [field.__get__(it) for field in fields if type(field) is GetSetDescriptorType]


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
hook_calls.QUICK[tokenizers.Tokenizer] = _answer
