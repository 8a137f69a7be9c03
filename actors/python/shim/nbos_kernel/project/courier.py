"""Sends the files that a running cell has finished to other hosts, so that its checkpoints outlive its host.

The session's log is told which files are safe and which are not: the error of a cut cell names both.
"""

from __future__ import annotations

import contextvars
import json
import os
import stat
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from nbos_kernel.project.directory import Project
from nbos_kernel.project.ripeness import Ripeness
from nbos_kernel.project.tree import Tree
from nbos_kernel.wire.delta import Delta, Packed

# `Written::KEY` in `actors/kernel/src/state/save_point.rs`.
_KEY = "@written"
# Seconds between two looks, and how many times its own processor time a look is followed by a rest at least.
_EVERY, _REST = 1.0, 100
# An error names so many files of each kind.
_MOST_NAMED = 12


class Courier:
    """`lock` is held by all who look at the session. `send` has a delta committed, and `warn` speaks to the cell's user."""

    def __init__(self, project: Project, lock: threading.Lock, send: Callable[[Delta], None], warn: Callable[[str], None]) -> None:
        self._project, self._lock, self._send, self._warn = project, lock, send, warn
        self._runs = threading.Event()
        self._thread: threading.Thread | None = None
        self._ripeness = Ripeness()
        self._told: Any = None
        # Outputs of this context belong to the running cell.
        self._context = contextvars.Context()

    @contextmanager
    def cell(self) -> Iterator[None]:
        """The code of a cell runs."""
        if self._project.is_open:
            self._ripeness, self._told, self._context = Ripeness(), _record([], []), contextvars.copy_context()
            self._runs.set()
            if self._thread is None:
                self._thread = threading.Thread(target=self._serve, name="nbos-files", daemon=True)
                # debugpy and pydevd leave threads with this mark alone when a cell is stopped.
                vars(self._thread).update(pydev_do_not_trace=True, is_pydev_daemon_thread=True)
                self._thread.start()
        try:
            yield
        finally:
            self._runs.clear()

    def _serve(self) -> None:
        rest = _EVERY
        while self._runs.wait():
            time.sleep(rest)
            began = time.thread_time()
            # The notebook may have closed or used up descriptors. The look at the cell's end says so.
            with self._lock, suppress(OSError):
                if self._runs.is_set():
                    self._round()
            rest = max(_EVERY, _REST * (time.thread_time() - began))

    def _round(self) -> None:
        for news in self._project.changed(choose=self._choose):
            self._context.run(self._warn, news)
        record = _record(list(self._project.saved), self._project.unsaved)
        if record != self._told:
            self._told, delta = record, Delta()
            text = json.dumps(record, ensure_ascii=False).encode(errors="replace")
            delta.add(_KEY, [], 0, Packed([text], len(text), []))
            self._send(delta)

    def _choose(self, changed: list[str], tree: Tree) -> list[str]:
        return self._ripeness.choose(changed, tree, _written(os.getpid()) if changed else (), time.monotonic())


def _record(saved: list[str], unsaved: list[str]) -> dict[str, Any]:
    return {name: {"named": paths[-_MOST_NAMED:], "count": len(paths)} for name, paths in (("saved", saved), ("unsaved", unsaved))}


def _written(pid: int | str) -> set[int]:
    """The inodes of the files that a process and its descendants have open for writing."""
    inodes: set[int] = set()
    with suppress(OSError):  # it has ended
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            link = f"/proc/{pid}/fd/{descriptor}"
            with suppress(OSError):
                # proc_pid_fd(5): the mode of the link is that in which the file was opened.
                if os.lstat(link).st_mode & stat.S_IWUSR and stat.S_ISREG((found := os.stat(link)).st_mode):
                    inodes.add(found.st_ino)
        for task in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError), open(f"/proc/{pid}/task/{task}/children") as children:
                inodes.update(*map(_written, children.read().split()))
    return inodes
