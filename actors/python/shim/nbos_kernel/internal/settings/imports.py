"""Calls a function as soon as a package has been imported, before the importing code goes on.

There is no finder of its own for this, because stored sessions know the entries of ``sys.meta_path`` by their numbers.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from importlib.machinery import PathFinder
from types import ModuleType
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.settings.modules import below_installation


def is_of_library(name: str) -> bool:
    """Whether this module is installed, so that each process imports it. The user's modules travel by value."""
    home = sys.modules.get(name)
    own = vars(home) if isinstance(home, ModuleType) else {}
    file = own.get("__file__")
    return below_installation(file) if type(file) is str else own.get("__spec__") is not None


def watch_table(table: Callable[[], dict[str, Any]], then: Callable[[str, list[tuple[str, Any]]], None]) -> None:
    """Tells, after the import of each module, which entries the table has got meanwhile."""
    counts: dict[str, int] = {}

    def after(module: str) -> None:
        count = counts.pop(module, len(now := table()))
        then(module, list(now.items())[count:] if count < len(now) else [])

    stdlib.around_imports(lambda module: counts.update({module: len(table())}), after)


def after_import(name: str, then: Callable[[Any], None]) -> None:
    if name in sys.modules:
        then(sys.modules[name])
        return
    finder: Any = PathFinder
    find = finder.find_spec.__func__

    @functools.wraps(find)
    def find_spec(cls: Any, fullname: str, path: Any = None, target: Any = None) -> Any:
        spec = find(cls, fullname, path, target)
        loader: Any = getattr(spec, "loader", None)
        # A loader with the module's name is made for this one import.
        if getattr(loader, "name", None) == name and name not in sys.modules:

            def execute(module: Any) -> None:
                del loader.exec_module
                loader.exec_module(module)
                then(module)

            loader.exec_module = execute
        return spec

    finder.find_spec = classmethod(find_spec)
