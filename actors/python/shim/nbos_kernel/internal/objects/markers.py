"""The plain objects with which libraries mark a missing value, as in ``_UNSET = object()``.

A library knows its marker by identity, so a marker travels by its name. Its class does not lead to its module, so all modules are searched.
"""

from __future__ import annotations

import builtins
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import ModuleType
from typing import Any

from nbos_kernel.compat import cloudpickle
from nbos_kernel.objects.originals import ORIGINALS

# Python 3.15 has a class for them.
CLASSES = frozenset({object, getattr(builtins, "sentinel", object)})
_searched: set[str] = set()
_places: dict[int, tuple[str, str]] = {}


def places() -> dict[int, tuple[str, str]]:
    """The module and the path of each marker, by its identity. `find` tells whether one still holds."""
    if len(_searched) != len(sys.modules):
        _searched.intersection_update(sys.modules)
        for home in sorted(sys.modules.keys() - _searched):
            _searched.add(home)
            if type(module := sys.modules.get(home)) is ModuleType and _is_library(module.__dict__.get("__name__")):
                for path, it in _markers(module, home):
                    _places.setdefault(id(it), (home, path))
    return _places


def find(marker: object) -> tuple[str, str] | None:
    if (place := places().get(id(marker))) is not None and _is_library(place[0]) and not ORIGINALS.known(*place):
        with suppress(AttributeError, ImportError):
            return place if ORIGINALS.get(*place) is marker else None
    return None


def _is_library(home: Any) -> bool:
    return home not in ("__main__", "builtins") and home not in cloudpickle.PICKLE_BY_VALUE_MODULES


def _markers(module: ModuleType, home: str) -> Iterator[tuple[str, object]]:
    for name, value in list(vars(module).items()):
        if type(value) in CLASSES:
            yield name, value
        elif issubclass(type(value), type) and (own := type.__getattribute__(value, "__dict__")).get("__module__") == home:
            if not CLASSES.isdisjoint(map(type, list(own.values()))):
                yield from ((f"{name}.{key}", it) for key, it in list(own.items()) if type(it) in CLASSES)
