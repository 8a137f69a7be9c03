"""The notebook's callbacks that Python keeps for its process, such as finalizers and audit hooks.

They do not travel, because a standby would run them for its own copies and loads. So the first cell in another process is told.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.settings.setting import Setting

# Each function that takes such a callback has the way to list them. Python neither lists nor removes those with None.
_KEEPERS: dict[str, Callable[[], Iterable[Any]] | None] = {
    "addaudithook": None,
    "register_at_fork": None,
    "finalize": stdlib.finalizers,
    "Finalize": stdlib.finalizers_of_multiprocessing,
    "setprofile": lambda: [sys.getprofile()],
    "settrace": lambda: [sys.gettrace()],
    "set_asyncgen_hooks": sys.get_asyncgen_hooks,
    "use_tool_id": lambda: map(vars(sys)["monitoring"].get_tool, range(6)),
    "set_completer": lambda: [sys.modules["readline"].get_completer()],
    "set_exception_handler": lambda: [asyncio.get_running_loop().get_exception_handler()],
    "set_task_factory": lambda: [asyncio.get_running_loop().get_task_factory()],
}


class Callbacks(Setting):
    key = "@callbacks"

    def __init__(self) -> None:
        self._process = os.urandom(8)
        # By keeper, the identities of all callbacks before the cell, and of the notebook's own.
        self._before: dict[str, set[int]] = {}
        self.own: dict[str, set[int]] = {}
        # The process that ran the last cell, and its keepers.
        self._record: tuple[bytes, list[str]] | None = None

    def note(self) -> None:
        """A cell is about to call libraries."""
        self._before = self._before or {name: _kept_by(name) for name, read in _KEEPERS.items() if read}

    def update(self, names: Container[str], copied: Container[int]) -> str | None:
        """A cell with these names has ended. A finalizer in a variable is among the `copied`. Gives the cell's notice."""
        before, self._before = self._before, {}
        for name in [it for it in _KEEPERS if it in self.own or (before and it in names)]:
            now, old = _kept_by(name), self.own.pop(name, set())
            new = now - before.get(name, set()) if name in names else set()
            if own := {it for it in new | (old & now) if it not in copied}:
                self.own[name] = own
        process, left = self._record or (self._process, [])
        if left or self.own:
            self._record = self._process, sorted(self.own)
        if process == self._process or not left:
            return None
        return f"NB0421: the session is in another Python process now, without the callbacks that it gave to {'(), '.join(left)}()"

    def read(self) -> Any:
        return self._record

    def write(self, value: Any) -> None:
        self._record = value


def _kept_by(name: str) -> set[int]:
    if (read := _KEEPERS[name]) is None:
        return {0}
    # The module may not be loaded, or no loop may run.
    with suppress(KeyError, RuntimeError):
        return {id(it) for it in read() if it is not None}
    return set()
