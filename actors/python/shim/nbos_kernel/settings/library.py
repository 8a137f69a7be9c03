"""What the settings of libraries have in common: how they show things, what they compute with.

A library is only asked once it is loaded. What travels is what differs from the library's own defaults, so that a
standby does not load a library, or overwrite a default of its host, for nothing. Settings may be functions of the
notebook (a float format), therefore they are members as callbacks are.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable
from typing import Any

from nbos_kernel.compat.library import is_being_imported
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import Setting


class Library(Setting):
    """Settings of one library, read while it is loaded."""

    module = ""
    _modules = 0

    def look(self, scope: Scope) -> None:
        if len(sys.modules) != self._modules:  # what was loaded may have set something
            self._modules = len(sys.modules)
            self._now = self.read()
        else:
            super().look(scope)

    def read(self) -> tuple[Any, ...]:
        module = sys.modules.get(self.module)
        if module is None or is_being_imported(module):
            return ()
        return self.differences(module)

    def differences(self, module: Any) -> tuple[Any, ...]:
        raise NotImplementedError


class Options(Library):
    """Named options, with functions to ask for all, to set all, and to tell the library's defaults."""

    def __init__(
        self,
        name: str,
        module: str,
        get: Callable[[Any], dict[str, Any]],
        put: Callable[[Any, dict[str, Any]], Any],
        defaults: Callable[[Any], dict[str, Any]],
    ) -> None:
        self.key, self.module = PLACE_PREFIX + "registry:" + name, module
        self._get, self._put, self._tell = get, put, defaults
        self._defaults: dict[str, Any] | None = None

    def _default(self, module: Any) -> dict[str, Any]:
        if self._defaults is None:
            self._defaults = dict(self._tell(module))
        return self._defaults

    def differences(self, module: Any) -> tuple[Any, ...]:
        default = self._default(module)
        return tuple((name, it) for name, it in self._get(module).items() if default.get(name) != it)

    def write(self, value: tuple[Any, ...]) -> None:
        module = importlib.import_module(self.module)
        self._put(module, {**self._default(module), **dict(value)})


def equal(a: Any, b: Any) -> bool:
    try:
        return a is b or bool(a == b)
    except Exception:  # noqa: BLE001 - arrays, objects of the notebook
        return False
