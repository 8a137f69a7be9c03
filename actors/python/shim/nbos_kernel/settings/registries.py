"""Lists and tables of the standard library in which the notebook registers its own objects.

Each is one member: what the notebook put there beyond what was there when the kernel was ready. Only entries that
are the notebook's own travel; those of libraries are made again when the library is imported.
"""

from __future__ import annotations

import abc
import copyreg
import functools
import gc
import importlib
import signal
import sys
import types
from collections.abc import Callable
from typing import Any

from nbos_kernel.compat import lazy_imports, stdlib, tables
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.objects.classify import is_a
from nbos_kernel.objects.pins import Placeholder
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.settings.decimals import DecimalContext
from nbos_kernel.settings.holders import is_plain
from nbos_kernel.settings.module_table import ModuleTable
from nbos_kernel.settings.modules import is_made_here, is_of_notebook
from nbos_kernel.settings.places import PLACE_PREFIX, Scope
from nbos_kernel.settings.setting import RARE, Setting
from nbos_kernel.settings.warning_filters import Warnings


class Listed(Setting):
    """A list that the notebook adds to: ``gc.callbacks``, ``sys.meta_path``. What was there at the start keeps its place."""

    def __init__(self, name: str, find: Callable[[], Any]) -> None:
        self.key = PLACE_PREFIX + "registry:" + name
        self._find = find
        self._own: list[Any] = []

    def ready(self) -> None:
        self._own = list(self._find() or ())

    def read(self) -> tuple[Any, ...]:
        there = self._find() or ()
        if len(there) == len(self._own) and all(a is b for a, b in zip(there, self._own)):
            return ()
        # Entries that every process has travel as their number.
        return tuple(next((n for n, own in enumerate(self._own) if own is it), it) for it in there)

    def write(self, value: tuple[Any, ...]) -> None:
        there = self._find()
        if there is not None:
            known = (it for it in value if type(it) is not Placeholder and (type(it) is not int or it < len(self._own)))
            items = [self._own[it] if type(it) is int else it for it in known]
            there[:] = items if value else self._own


class Finders(Listed):
    """``sys.meta_path``. The finder of transformers leads to thousands of objects, and runs no code of the notebook."""

    _is_hot = True

    def look(self, scope: Scope) -> None:
        before = list(map(id, self._now))
        super().look(scope)
        others = any(type(it) is not int and not module_name(type(it)).startswith("transformers.") for it in self._now)
        self._is_hot = others or before != list(map(id, self._now))

    def hot(self, member: str, scope: Scope) -> bool:
        return self._is_hot or scope.reaches(("meta_path",))

    def install(self, member: str, value: Any) -> None:
        super().install(member, value)
        self._is_hot = True


class AbstractBases(Setting):
    """``Sequence.register(Mine)``: classes that the notebook has made count as subclasses of a library's abstract class."""

    key = PLACE_PREFIX + "registry:abc"
    calls = frozenset({"register"})

    def __init__(self) -> None:
        self._bases: set[type] = set()
        # By name, the versions of the modules whose classes are among these.
        self._searched: dict[str, int] = {}
        # A library's class travels only with a base beside which a cell has named it. Imports register the others.
        self._named: set[tuple[type, type]] = set()

    def look(self, scope: Scope) -> None:
        if scope.reaches(self.calls):
            for name in (*scope.names, "collections.abc", "numbers", "io", "os", "contextlib", "typing", "importlib.abc"):
                self._add(name)
            for base in (it for it in self._bases if {"register", it.__name__} <= scope.names):
                self._named.update((base, it) for it in stdlib.registered_with(base) if it.__name__ in scope.names and is_plain(it))
            self._now = self.read()

    def read(self) -> tuple[Any, ...]:
        found = []
        for base in self._bases:
            classes = [it for it in stdlib.registered_with(base) if is_made_here(it) or (base, it) in self._named]
            if classes:
                found.append((module_name(base), base.__qualname__, *sorted(classes, key=lambda it: it.__qualname__)))
        return tuple(sorted(found, key=lambda it: it[:2]))

    def hot(self, member: str, scope: Scope) -> bool:
        """The registry runs no code of its classes."""
        return scope.reaches(self.calls)

    def _add(self, name: str) -> None:
        if is_a(module := sys.modules.get(name), types.ModuleType) and self._searched.get(name) != (now := tables.version(vars(module))):
            self._searched[name] = now
            self._bases |= {it for it in list(vars(module).values()) if is_a(it, abc.ABCMeta) and not is_made_here(it)}

    def write(self, value: tuple[Any, ...]) -> None:
        for module, path, *classes in value:
            base: Any = functools.reduce(getattr, path.split("."), importlib.import_module(module))
            for cls in classes:
                if isinstance(cls, type):
                    base.register(cls)
                    self._bases.add(base)
                    self._named.update([(base, cls)] if is_plain(cls) else ())


class Copyreg(Setting):
    key = PLACE_PREFIX + "registry:copyreg"
    calls = frozenset({"copyreg", "dispatch_table", "pickle"})

    def __init__(self) -> None:
        self._installed: set[type] = set()

    def read(self) -> tuple[Any, ...]:
        return tuple((cls, by) for cls, by in list(copyreg.dispatch_table.items()) if module_name(cls) == "__main__" or is_of_notebook(by))

    def write(self, value: tuple[Any, ...]) -> None:
        for cls in self._installed:
            copyreg.dispatch_table.pop(cls, None)
        self._installed = {cls for cls, _ in value}
        copyreg.dispatch_table.update(value)


class ExitCalls(Setting):
    """``atexit``: nothing travels, because Python does not list these calls. The class and its key are released."""

    key = PLACE_PREFIX + "registry:atexit"

    def write(self, value: tuple[Any, ...]) -> None:
        pass


class Signals(Setting):
    """Handlers of signals; that of an interrupt is the kernel's."""

    key = PLACE_PREFIX + "registry:signals"
    calls = frozenset({"signal", "set_wakeup_fd", "siginterrupt"})

    def __init__(self) -> None:
        self._own: dict[int, Any] = {}

    def ready(self) -> None:
        self._own = {number: signal.getsignal(number) for number in signal.valid_signals() if number != signal.SIGINT}

    def read(self) -> tuple[Any, ...]:
        there = {number: signal.getsignal(number) for number in self._own}
        return tuple((int(number), it) for number, it in there.items() if it is not self._own[number] and it is not None)

    def write(self, value: tuple[Any, ...]) -> None:
        wanted = {**self._own, **dict(value)}
        for number, handler in wanted.items():
            if handler is not None and type(handler) is not Placeholder and signal.getsignal(number) is not handler:
                signal.signal(number, handler)


class LazySubmodules(Setting):
    """After ``lazy import a.b``, Python loads ``b`` when the package ``a`` is asked for it, also through another variable."""

    key = PLACE_PREFIX + "registry:sys.lazy_modules"
    unasked = False

    def look(self, scope: Scope) -> None:
        new = {it for it in scope.names & getattr(sys, "lazy_modules", set()) if "." in it}.difference(self._now)
        if new and not Context.has_older_nodes:
            self._now = (*self._now, *sorted(new))

    def write(self, value: tuple[str, ...]) -> None:
        for name in value:
            lazy_imports.proxy_for(lazy_imports.Import(name, False, ()))


def registries() -> list[Setting]:
    return [
        Listed("gc.callbacks", lambda: gc.callbacks),
        Finders("sys.meta_path", lambda: sys.meta_path),
        Listed("sys.path_hooks", lambda: sys.path_hooks),
        ModuleTable(),
        LazySubmodules(),
        AbstractBases(),
        Copyreg(),
        ExitCalls(),
        Signals(),
        Warnings(),
        DecimalContext(),
        *(make() for make in RARE),
    ]
