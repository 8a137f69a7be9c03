"""Lines kept for tracebacks and ``inspect``: of code made at run time, and of files of the notebook's own as they were when they
were read."""

from __future__ import annotations

import linecache
import os
from typing import Any

from nbos_kernel.objects.codes import MARK, SOURCES
from nbos_kernel.settings.modules import below_installation
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting

_LARGEST = 256 << 10  # bytes


class Python(Setting):
    """The version that the session began with. Parts of the state stay as that one had made them."""

    key = "@python"

    def __init__(self) -> None:
        self._mark = MARK

    def read(self) -> Any:
        return self._mark

    def write(self, value: Any) -> None:
        self._mark = value
        SOURCES.met_another |= value != MARK


class Sources(Setting):
    key = "@sources"
    rank = 1

    def __init__(self) -> None:
        self._count = 0
        self._start = set(linecache.cache)

    def unchanged(self, scope: Scope) -> bool:
        same = len(linecache.cache) == self._count
        self._count = len(linecache.cache)
        return same

    def read(self) -> Any:
        made = {}
        for name, entry in list(linecache.cache.items()):
            if name in self._start or len(entry) != 4 or "ipykernel_" in name:
                continue
            if entry[1] is None:  # code has put these lines there, as an importer of notebooks does
                is_own = not (os.path.exists(name) and below_installation(name))
            else:
                is_own = entry[0] < _LARGEST and not below_installation(entry[3])
            if is_own:
                made[name] = entry
        return made or None

    def write(self, value: Any) -> None:
        linecache.cache.update(value)
