"""Codecs and handlers of coding errors that the notebook registered.

Python does not show the tables in which it keeps them; the garbage collector tells what holds an entry that is always there.
Without this file: they stay behind, and elsewhere their names are unknown.
"""

from __future__ import annotations

import codecs
import encodings
import gc
from typing import Any

from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.settings.hooks import is_own_callback
from nbos_kernel.settings.modules import is_of_notebook
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import RARE, Setting


class _Table(Setting):
    """Looking for a table takes long: it is only done for a cell that registers something."""

    def look(self, scope: Scope) -> None:
        if not scope.names.isdisjoint(self.calls):
            self._now = self.read()


class Errors(_Table):
    key = PLACE_PREFIX + "registry:codecs.errors"
    calls = frozenset({"register_error"})

    def __init__(self) -> None:
        self._table: dict[str, Any] | None = None

    def read(self) -> tuple[Any, ...]:
        if self._table is None:
            strict = codecs.lookup_error("strict")
            tables = [it for it in _referrers(strict) if type(it) is dict and it.get("strict") is strict and "backslashreplace" in it]
            self._table = tables[0] if tables else {}
        return tuple((name, it) for name, it in self._table.items() if is_of_notebook(it) or is_own_callback(it))

    def write(self, value: tuple[Any, ...]) -> None:
        for name, handler in value:
            codecs.register_error(name, handler)


class Searches(_Table):
    key = PLACE_PREFIX + "registry:codecs.search"
    calls = frozenset({"codecs"})

    def __init__(self) -> None:
        self._path: list[Any] | None = None
        self._installed: tuple[Any, ...] = ()

    def read(self) -> tuple[Any, ...]:
        if self._path is None:
            paths = [it for it in _referrers(encodings.search_function) if type(it) is list and it[0] is encodings.search_function]
            self._path = paths[0] if paths else []
        return tuple(it for it in self._path if is_of_notebook(it) or is_own_callback(it))

    def write(self, value: tuple[Any, ...]) -> None:
        for search in self._installed:
            codecs.unregister(search)
        self._installed = tuple(it for it in value if type(it) is not Placeholder)
        for search in self._installed:
            codecs.register(search)


def _referrers(it: Any) -> list[Any]:
    """What holds an object, also among objects that the collector was told to pass over."""
    frozen = gc.get_freeze_count()
    if frozen:
        gc.unfreeze()
    found = gc.get_referrers(it)
    if frozen:
        gc.freeze()
    return found


RARE += [Errors, Searches]
