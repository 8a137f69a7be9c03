"""Environment variables that the notebook has set after an import, such as ``HF_HOME`` or ``KERAS_BACKEND``.

The modules that were there have not read them. So another process hides these variables while it repeats those imports.
"""

from __future__ import annotations

import ctypes
import os
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.settings.setting import Setting
from nbos_kernel.settings.visible import NAME

# A variable has one value in ``os.environ`` and one for compiled code. ``os.putenv`` sets only the second.
Values = tuple[bytes | None, bytes | None]
_getenv = ctypes.PYFUNCTYPE(ctypes.c_char_p, ctypes.c_char_p)(("getenv", ctypes.CDLL(None)))


class LateVariables(Setting):
    key = "@environ.late"

    def __init__(self) -> None:
        # The names are in the order of their first changes. No value is kept, because it may be a secret that the notebook deletes.
        self._variables: list[bytes] = []
        # By module, the number of those that had changed before its import. Modules since the last change have no entry.
        self._counts: dict[str, int] = {}
        # The imports that run in the main thread, each with its count and the values that it has hidden.
        self._imports: list[tuple[int, dict[bytes, Values]]] = []
        self._is_loading = False
        self.moved()
        stdlib.around_imports(self._before_import, self._after_import, self._runs_again)

    def moved(self) -> None:
        self._of_host, self._at_start = _environment(), set(sys.modules)
        self._seen = self._of_host
        # Only the first change of a variable counts, because the value before that is the host's.
        self._changed = {NAME.encode()}

    def read(self) -> Any:
        """The two tables are replaced when they change, so a comparison with the last answer takes no time."""
        self._end_imports()
        self._note()
        return (self._variables, self._counts) if self._variables else None

    def write(self, value: Any) -> None:
        self._variables, self._counts = value

    @contextmanager
    def loading(self) -> Iterator[None]:
        self._is_loading = True
        try:
            yield
        finally:
            self._is_loading = False
            self._end_imports()
            self._first_changes()

    def _before_import(self, module: str) -> None:
        if threading.get_ident() != threading.main_thread().ident:
            return
        if not self._is_loading:
            self._runs_again(module)
        # The variables from this number on are hidden already.
        outer = self._imports[-1][0] if self._imports else len(self._variables)
        count = min(outer, self._counts.get(module, outer))
        hidden = {it: (os.environb.get(it), _getenv(it)) for it in self._variables[count:outer]}
        self._imports.append((count, hidden))
        _set({it: (self._of_host.get(it), self._of_host.get(it)) for it in hidden})

    def _after_import(self, module: str) -> None:
        if threading.get_ident() != threading.main_thread().ident or not self._imports:
            return
        _set(self._imports.pop()[1])
        if not (self._imports or self._is_loading):
            self._first_changes()  # a library that sets a variable does so again in the other process

    def _end_imports(self) -> None:
        """An interrupt may have come between the two calls around an import."""
        while self._imports:
            _set(self._imports.pop()[1])

    def _runs_again(self, module: str) -> None:
        if not self._imports:
            self._note()
        if module in self._counts:
            self._counts = {name: count for name, count in self._counts.items() if name != module}

    def _note(self) -> None:
        if not self._is_loading and (variables := self._first_changes()):
            new = (it for it in list(sys.modules) if type(it) is str and it not in self._at_start and it not in self._counts)
            counts = self._counts | {it: len(self._variables) for it in new if it.partition(".")[0] not in sys.stdlib_module_names}
            if counts:
                self._variables, self._counts = self._variables + variables, counts

    def _first_changes(self) -> list[bytes]:
        if stdlib.raw_environment() == self._seen:
            return []
        self._seen = _environment()
        new = {name for name, _ in self._seen.items() ^ self._of_host.items()} - self._changed
        self._changed |= new
        return sorted(new)


def _environment() -> dict[bytes, bytes]:
    """A copy in one step, because a thread may set a variable."""
    return dict(stdlib.raw_environment())


def _set(values: Mapping[bytes, Values]) -> None:
    for name, (text, of_process) in values.items():
        if text is None:
            os.environb.pop(name, None)
        else:
            os.environb[name] = text
        os.unsetenv(name) if of_process is None else os.putenv(name, of_process)
