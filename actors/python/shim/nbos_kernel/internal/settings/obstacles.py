"""The reasons why a changed place of a library cannot travel, as far as they show without a pickle."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Container
from types import FunctionType, GeneratorType
from typing import Any

from nbos_kernel.internal.settings import cached_results, verdicts
from nbos_kernel.internal.settings.census import Change
from nbos_kernel.internal.settings.verdicts import Verdict
from nbos_kernel.objects.classify import ATOMS, is_a
from nbos_kernel.objects.originals import MISSING
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings import holders

# A value that the cell has not meant to set travels up to this size.
_MOST_BYTES = 1 << 18


def of_process(change: Change, cell: verdicts.Evidence) -> str | None:
    """Such a change looks like the library's own, but the cell depends on it."""
    if verdicts.is_by_address(change, cell):
        return f"{holders.text_of(change.path)} has the address of an object as a key"
    if change.now is True and change.how == holders.ATTRIBUTE and change.row is not None and verdicts.is_named_as_done(str(change.key)):
        code = verdicts.writers_of(change)
        if code.is_required and (called := cell.names & (code.setters | code.starters)):
            return f"{min(called)}() has set up only this process"
    return None


def of_place(change: Change, *, has_key: bool) -> str | None:
    if not has_key and change.now is not MISSING:
        return f"{holders.text_of(change.path)} has a key that means nothing in another process"
    if Context.has_older_nodes and (holders.RESULT in (change.how, *dict(change.path[1])) or type(change.holder) is cached_results.CACHED):
        return f"{holders.text_of(change.path)} is kept by a cached function"
    if type(change.holder) is GeneratorType:
        return f"{holders.text_of(change.path)} is a generator that has gone on"
    if verdicts.is_mirror(change):
        return f"{holders.text_of(change.path)} is kept in compiled code too"
    return None


def of_value(parts: list[Any], library: str, verdict: Verdict, apart: Container[int]) -> str | None:
    """`apart` has the identities of the objects that travel anyway."""
    if verdict < Verdict.MEANT and (len(parts) >= verdicts.MOST_INSIDE or sum(map(_bytes_of, parts)) > _MOST_BYTES):
        return "it is large"
    if verdict < Verdict.MEANT and any(
        type(it) not in ATOMS and type(inspect.getattr_static(type(it), "__del__", None)) is FunctionType and id(it) not in apart
        for it in parts
    ):
        return "the end of a copy could free what the original needs"
    if (constant := verdicts.drawn_constant(parts, library)) is not None:
        return f"it depends on {constant}, which each process draws anew"
    return None


def _bytes_of(it: Any) -> int:
    is_array = is_a(it, *(getattr(sys.modules.get(home), name, memoryview) for home, name in (("numpy", "ndarray"), ("torch", "Tensor"))))
    if type(it) in (list, set, dict):
        return 8 * len(it)
    return len(it) if type(it) in (str, bytes, bytearray) else it.nbytes if is_array else 0
