"""The ids of the notebook's classes. They grow with each class, so that ``Base.__subclasses__()`` has one order in every process."""

from __future__ import annotations

import graphlib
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
    families = _families([cls])
    order: graphlib.TopologicalSorter[int] = graphlib.TopologicalSorter()
    for elder, younger in itertools.chain.from_iterable(map(itertools.pairwise, families)):
        order.add(id(younger), id(elder))
    relatives = {id(it): it for family in families for it in family}
    with suppress(Exception):  # a metaclass may refuse a hash, and assigned bases can make a circle
        for it in filter(is_notebook_class, map(relatives.__getitem__, order.static_order())):
            _named(it)
    return _named(cls)


def put_in_order(loaded: Iterable[type]) -> None:
    """Groups are loaded in any order. A class whose bases are assigned again goes to the end of their lists."""
    tracker = cloudpickle.DYNAMIC_CLASS_TRACKER_BY_CLASS
    with suppress(Exception):  # a metaclass may refuse that too
        families = [{tracker[it]: it for it in family if it in tracker} for family in _families(loaded)]
        if any(list(family) != sorted(family) for family in families):
            for _, cls in sorted({found: it for family in families for found, it in family.items()}.items()):
                _BASES.__set__(cls, _BASES.__get__(cls))


def _named(cls: Any) -> str:
    if cls not in cloudpickle.DYNAMIC_CLASS_TRACKER_BY_CLASS:
        # The clock orders the classes of different hosts, and the number those within one of its ticks.
        cloudpickle.lookup_class_or_track(f"{_NEW}{time_ns() + next(_numbers):016x}{os.urandom(6).hex()}", cls)
    return str(cloudpickle.get_or_create_tracker_id(cls))


def _families(classes: Iterable[type]) -> list[list[type]]:
    """The subclasses of each of their bases that is the notebook's, and those of the further bases of these subclasses."""
    found: dict[int, list[type]] = {}
    work = list(classes)
    for base in (base for cls in work for base in _BASES.__get__(cls)):
        if id(base) not in found:
            found[id(base)] = type.__subclasses__(base) if is_notebook_class(base) else []
            work += found[id(base)]
    return list(found.values())
