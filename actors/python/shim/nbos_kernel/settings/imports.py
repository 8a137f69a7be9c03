"""Modules the notebook loaded, by package: ``import xml.etree.ElementTree`` binds only ``xml``, and
loading a module has effects that the next cell may rely on."""

from __future__ import annotations

import importlib
import sys
from types import ModuleType
from typing import Any

from nbos_kernel.objects.classify import is_a
from nbos_kernel.settings.modules import TRACKED
from nbos_kernel.settings.visible import Postponed

KEY_PREFIX = "@modules:"


class Imports:
    def __init__(self) -> None:
        self._known = set(sys.modules)
        self._count = len(sys.modules)
        self._packages: dict[str, list[str]] = {}
        # Modules of the notebook that this process has, and that an undo has taken out of the session's record.
        self._undone: list[str] = []

    def changed(self, closely: bool = True) -> dict[str, list[str]]:
        """Every package that has modules we did not know, with all it has loaded; in import order. Unless it is
        done closely, a module that took the place of another in ``sys.modules``, without being imported, is not found."""
        if not self._undone and len(sys.modules) == self._count and not (closely and not self._known.issuperset(sys.modules)):
            return {}
        self._known.difference_update(self._undone)
        self._undone = []
        new = [name for name in list(sys.modules) if name not in self._known]
        self._known.update(new)
        self._count = len(sys.modules)
        changed: dict[str, list[str]] = {}
        for name in new:
            if _can_be_imported(name):
                package = name.partition(".")[0]
                changed[KEY_PREFIX + package] = self._packages.setdefault(package, [])
                self._packages[package].append(name)
        return changed

    def unsent(self, key: str) -> None:
        """Others may not have heard of this package."""
        self._known.difference_update(self._packages.pop(key.removeprefix(KEY_PREFIX), ()))
        self._count = 0

    def undo(self, key: str) -> None:
        """The record no longer has this package. Python cannot unload it, and a cell may use it without importing it again."""
        self._undone += self._packages.pop(key.removeprefix(KEY_PREFIX), ())

    def recorded(self) -> dict[str, list[str]]:
        """All that `changed` has given or `learn` has taken."""
        return {KEY_PREFIX + package: names for package, names in self._packages.items()}

    def packages(self) -> set[str]:
        """Those of which the notebook has loaded something."""
        return set(self._packages)

    def learn(self, key: str, names: list[str]) -> None:
        """Load what another process has loaded; what fails is left to the variables that need it."""
        for name in names:
            if name not in sys.modules:
                try:
                    importlib.import_module(name)
                except Postponed:
                    raise
                except BaseException:  # noqa: BLE001, S110 - a platform-specific submodule, or a file only the executor has
                    pass
        self.undo(key)
        recorded = set(names)
        self._undone = [name for name in self._undone if name not in recorded]
        self._packages[key.removeprefix(KEY_PREFIX)] = list(names)
        self._known.update(names)

    def settle(self) -> None:
        """After an apply: what was loaded on the way is not the notebook's doing."""
        self._known.update(sys.modules)
        self._count = len(sys.modules)


# Loaded by the kernel for itself.
_OURS = frozenset({"ipykernel", "nbos_kernel", "debugpy", "pydevd", "_pydevd_bundle", "_pydev_bundle", "_pydevd_frame_eval"})


def _can_be_imported(name: str) -> bool:
    if name.partition(".")[0] in _OURS:
        return False
    module: Any = sys.modules.get(name)
    if is_a(module, ModuleType) and TRACKED.identity(module) is not None:
        return False  # travels by value
    spec = getattr(module, "__spec__", None) if is_a(module, ModuleType) else None
    return spec is not None and spec.name == name
