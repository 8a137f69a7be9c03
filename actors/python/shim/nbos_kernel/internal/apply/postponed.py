"""Parts of the session that would ask for a GPU when they are loaded. They wait, as bytes, for the first cell that may reach one.

A standby has no lease. A library that asks there learns that there is no GPU and keeps that answer, or it starts CUDA. So these wait:

- a group with an object that only a GPU can hold, such as a generator of CUDA (`MARK`);
- in a session that has imported an *asker*, whatever names a package that is not known to stay on the processor, for that may import the
  asker. The askers are `NATIVE`, and the modules that the session has seen asking while they were imported. One that this process
  has imported does not ask again, unless its objects are `ON_GPUS`;
- the same in a process whose predecessor has started CUDA without a GPU. Nobody sees a question in compiled code while CUDA runs;
- whatever asks all the same, which `Postponed` ends before it has an answer.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from typing import Any

from nbos_kernel.gpu.driver import NATIVE, ON_GPUS
from nbos_kernel.internal.encode.codec import SKELETON_LENGTH
from nbos_kernel.internal.groups.groups import is_class
from nbos_kernel.internal.objects.catalog import Trait, libraries_with
from nbos_kernel.kinds.tensor_device import MARK
from nbos_kernel.settings.imports import KEY_PREFIX as MODULES
from nbos_kernel.settings.places import PLACE_PREFIX, is_place
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.wire.streams import Body

WAITING = "NB0907: it is loaded by the next cell that may use a GPU"

_HARMLESS = libraries_with(Trait.QUIET_IMPORT)
# No name that is looked for in a pickle is longer (bytes).
_LONGEST = 300

# A group's description in the frame, and what it is made of.
Received = tuple[dict[str, Any], Body]


class Waiting:
    def __init__(self) -> None:
        self._parts: dict[str, Received] = {}
        # The keys of those that have a class or a place.
        self._unnamed: set[str] = set()

    def __bool__(self) -> bool:
        return bool(self._parts)

    def acts_unnamed(self) -> bool:
        """Whether a cell may depend on something that waits without naming it: a class, a hook, a setting."""
        return bool(self._unnamed)

    def add(self, group: dict[str, Any], body: Body) -> None:
        key = group["key"]
        self._parts[key] = group, body
        if not key.startswith(MODULES) and (key.startswith("@") or _has_class(body) or _has(body, re.escape(PLACE_PREFIX))):
            self._unnamed.add(key)

    def drop(self, key: str, names: Iterable[str]) -> None:
        """A group was replaced or deleted, as in the manifest: so is each that has its key or one of its names."""
        names = set(names)
        for gone in [it for it, (group, _) in self._parts.items() if it == key or not names.isdisjoint(group["names"])]:
            del self._parts[gone]
            self._unnamed.discard(gone)

    def take(self) -> list[Received]:
        parts, self._parts = list(self._parts.values()), {}
        self._unnamed.clear()
        return parts


def suspects(packages: set[str]) -> set[str]:
    """Those among the packages of a session that a process without a lease must not load."""
    if not VISIBLE.is_on:
        return set()
    askers = packages & (ON_GPUS | {name.partition(".")[0] for name in NATIVE | VISIBLE.askers if name not in sys.modules})
    return askers | (packages - _HARMLESS - sys.stdlib_module_names) if askers or VISIBLE.is_wary else set()


def must_wait(group: dict[str, Any], body: Body, packages: set[str]) -> bool:
    """Whether loading a group needs a GPU or one of these packages. A text that only looks like such a name costs a lease, once."""
    key = group["key"]
    if key.startswith(MODULES):
        return key.removeprefix(MODULES) in packages
    if key.startswith("@") and not is_class(key) and not is_place(key):
        return key[1:].partition(".")[0] in packages
    if _has(body, MARK):
        return True
    # A short text in a pickle has its length before it. A place has its library in its key.
    names = "|".join(map(re.escape, packages))
    return bool(packages) and _has(body, rf"\x8c.(?:nbos_kernel\.|{re.escape(PLACE_PREFIX)}\w+:)?(?:{names})[.:\x94]")


def _has_class(body: Body) -> bool:
    return body.open()[0].read(SKELETON_LENGTH.size) != SKELETON_LENGTH.pack(0)


def _has(body: Body, pattern: str) -> bool:
    search, before = re.compile(pattern.encode(), re.DOTALL).search, b""
    for piece in body.stream():
        if search(piece) or search(before + bytes(piece[:_LONGEST])):
            return True
        before = (before + bytes(piece[-_LONGEST:]))[-_LONGEST:]
    return False
