"""``sys.modules``: names that the notebook blocked with None or gave to another object, and installed modules that it took out."""

from __future__ import annotations

import functools
import sys
from types import ModuleType
from typing import Any

from nbos_kernel.compat import tables
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.modules import is_own_module
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting


class ModuleTable(Setting):
    key = PLACE_PREFIX + "registry:sys.modules"
    calls = frozenset({"modules"})

    def __init__(self) -> None:
        self._seen: dict[str, Any] = {}
        # By name, what the table had before the notebook put an object there.
        self._replaced: dict[str, Any] = {}

    def before(self, scope: Scope) -> None:
        if scope.reaches(self.calls):
            self._seen = dict(sys.modules)

    def read(self) -> tuple[Any, ...]:
        gone = (self._seen.keys() - sys.modules.keys()) | {name for name, there in self._now if not there}
        blocked = _blocked(tables.version(sys.modules))
        self._replaced = {name: it for name, it in self._replaced.items() if _stands_in(name, it)}
        others = [(name, (sys.modules[name],)) for name in self._replaced]
        return (*((name, False) for name in sorted(gone) if name not in sys.modules), *((name, None) for name in blocked), *others)

    def look(self, scope: Scope) -> None:
        if {"sys", "modules"} <= scope.names and not Context.has_older_nodes:
            changed = [name for name, it in list(sys.modules.items()) if it is not self._seen.get(name)]
            # Imports make aliases too, but do so in every process. Beside an import, only the names in the cell's texts count.
            has_imported = not all(_stands_in(name, None) for name in changed)
            self._replaced = {it: self._seen.get(it) for it in changed if it in scope.texts or not has_imported} | self._replaced
        if self._now or scope.reaches(self.calls):
            self._now = self.read()

    def write(self, value: tuple[Any, ...]) -> None:
        while self._replaced:
            name, sys.modules[name] = self._replaced.popitem()
        for name in [name for name, it in list(sys.modules.items()) if it is None and (name, None) not in value]:
            del sys.modules[name]
        for name, there in value:
            if there is None:
                sys.modules[name] = None  # type: ignore[assignment]
            elif not there:
                sys.modules.pop(name, None)
            else:
                self._replaced[name], sys.modules[name] = sys.modules.get(name), there[0]


@functools.lru_cache(maxsize=1)
def _blocked(_version: int) -> list[str]:
    return [name for name, it in list(sys.modules.items()) if it is None]


def _stands_in(name: str, before: Any) -> bool:
    """Whether the entry is new, and neither the module of that name nor one of the user, which travels with its names."""
    it = sys.modules.get(name)
    if it is None or it is before:
        return False
    return not (is_a(it, ModuleType) and (vars(it).get("__name__") == name or is_own_module(name, it)))
