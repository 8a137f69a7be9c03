"""Magics that the notebook defines, and aliases.

A magic is a function, or a method of an object that keeps state (``@magics_class``). Those of the notebook
are a place like callbacks are, so that such an object stays one with the variable that holds it.
"""

from __future__ import annotations

import operator
import sys
import sysconfig
import types
from typing import Any

from IPython.core.magic import Magics

from nbos_kernel.internal.settings.targets import is_in_compiled_package
from nbos_kernel.settings.hooks import Hook
from nbos_kernel.settings.places import CALLBACKS

_LIBRARY_PATHS = tuple({sysconfig.get_path(name) for name in ("stdlib", "platstdlib", "purelib", "platlib")})


def of_a_library(module_name: Any) -> bool:
    """Whether a module is installed, and so the same on every host; the notebook's own files are not."""
    if not isinstance(module_name, str) or module_name == "__main__":
        return False
    file = getattr(sys.modules.get(module_name), "__file__", None)
    return is_library_file(file)


def is_library_file(file: Any) -> bool:
    """Whether it belongs to the cluster's environment or to the project's."""
    if not isinstance(file, str):
        return False
    return file.startswith(_LIBRARY_PATHS) or "/site-packages/" in file or "/dist-packages/" in file or is_in_compiled_package(file)


class NotebookMagics(Hook):
    """The tables of line and cell magics, and the objects behind them."""

    key = CALLBACKS + "magics"

    def __init__(self, shell: Any) -> None:
        super().__init__(shell)
        self._manager = shell.magics_manager
        self._start = {kind: dict(table) for kind, table in self._manager.magics.items()}
        self._objects = dict(self._manager.registry)
        # The tables as they were when they were looked through, and what was the notebook's in them.
        self._seen: list[dict[str, Any]] = []
        self._found: tuple[Any, ...] = ()
        self._parts = list(shell.configurables)

    def read(self) -> tuple[Any, ...]:
        tables = [*self._manager.magics.values(), self._manager.registry]
        if len(tables) != len(self._seen) or any(map(operator.ne, tables, self._seen)):
            self._seen = [dict(table) for table in tables]
            self._found = self._added()
        return self._found

    def _added(self) -> tuple[Any, ...]:
        found = []
        for kind, table in self._manager.magics.items():
            start = self._start[kind]
            new = tuple((name, magic) for name, magic in sorted(table.items()) if start.get(name) is not magic and not _of_a_library(magic))
            gone = tuple(name for name in start if name not in table) if len(table) < len(start) + len(new) else ()
            if new or gone:
                found.append((kind, new, gone))
        objects = tuple(
            (name, it)
            for name, it in list(self._manager.registry.items())
            if self._objects.get(name) is not it and not of_a_library(type(it).__module__)
        )
        return (tuple(found), objects) if found or objects else ()

    def write(self, value: tuple[Any, ...]) -> None:
        tables, objects = value or ((), ())
        wanted = {kind: rest for kind, *rest in tables}
        for kind, table in self._manager.magics.items():
            new, gone = wanted.get(kind, ((), ()))
            start = self._start[kind]
            for name in [name for name, magic in table.items() if start.get(name) is not magic and not _of_a_library(magic)]:
                del table[name]
            for name in start.keys() - table.keys():  # a magic that IPython has loaded since stays loaded
                table[name] = start[name]
            for name in gone:
                table.pop(name, None)
            table.update(new)
        registry = self._manager.registry
        for name in [name for name, it in registry.items() if not of_a_library(type(it).__module__)]:
            if name not in self._objects:
                del registry[name]
        registry.update(objects)
        # %config finds them here.
        parts = self._shell.configurables
        parts[:] = [it for it in parts if it in self._parts or of_a_library(type(it).__module__) or not isinstance(it, Magics)]
        parts += [it for _, it in objects if it not in parts]


def _of_a_library(magic: Any) -> bool:
    """Whether IPython or an extension put it there: a method of its magics, or a function made by one of them."""
    if type(magic) is types.MethodType:
        return isinstance(magic.__self__, Magics) and of_a_library(type(magic.__self__).__module__)
    if type(magic) is types.FunctionType:
        return "<locals>" in magic.__qualname__ and of_a_library(magic.__module__)
    return type(magic).__name__ == "LazyMagic"
