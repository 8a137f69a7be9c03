"""The ids of the notebook's classes. They grow with each class, so that ``Base.__subclasses__()`` has one order in every process."""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterable
from contextlib import suppress
from time import time_ns
from typing import Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.objects.classify import is_notebook_class

# The ids of earlier versions are random, and nearly all of them sort before this.
_NEW = "ffff"
_BASES: Any = vars(type)["__bases__"]
_numbers = itertools.count()


def identity(cls: Any) -> str:
    known: str | None = cloudpickle.DYNAMIC_CLASS_TRACKER_BY_CLASS.get(cls)
    if known is not None:
        return known
    for siblings in _families([cls]):
        for it in siblings:
            with suppress(Exception):  # a metaclass may refuse a hash
                if is_notebook_class(it):
                    _named(it)
    return _named(cls)


def put_in_order(loaded: Iterable[type]) -> None:
    """Groups are loaded in any order. A class whose bases are assigned again goes to the end of their lists."""
    for siblings in _families(loaded):
        with suppress(Exception):  # a metaclass may refuse that too
            known = {found: it for it in siblings if (found := cloudpickle.DYNAMIC_CLASS_TRACKER_BY_CLASS.get(it))}
            for _, found in itertools.dropwhile(lambda pair: pair[0] == pair[1], zip(known, sorted(known))):
                _BASES.__set__(known[found], _BASES.__get__(known[found]))


def _named(cls: Any) -> str:
    if cls not in cloudpickle.DYNAMIC_CLASS_TRACKER_BY_CLASS:
        # The clock orders the classes of different hosts, and the number those within one of its ticks.
        cloudpickle.lookup_class_or_track(f"{_NEW}{time_ns() + next(_numbers):016x}{os.urandom(6).hex()}", cls)
    return str(cloudpickle.get_or_create_tracker_id(cls))


def _families(classes: Iterable[type]) -> list[list[type]]:
    """The subclasses of each of their bases that is the notebook's."""
    bases = {id(base): base for cls in classes for base in _BASES.__get__(cls)}
    return [type.__subclasses__(base) for base in bases.values() if is_notebook_class(base)]
