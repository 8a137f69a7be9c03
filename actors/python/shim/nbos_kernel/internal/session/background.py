"""Does code of the notebook run beside its cells?"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
import traceback
import types
from collections.abc import Iterator
from typing import Any

from IPython.core.interactiveshell import InteractiveShell

from nbos_kernel.compat import stdlib
from nbos_kernel.internal.session import sleepers
from nbos_kernel.objects.classify import ATOMS, is_a, is_notebook_class
from nbos_kernel.settings.hooks import is_own_callback
from nbos_kernel.settings.modules import TRACKED, is_made_here

# Packages whose threads and tasks are the kernel's own.
_KERNEL_PARTS = ("ipykernel", "IPython", "tornado", "zmq", "nbos_kernel", "jupyter_client", "debugpy", "_pydev")
# The threads of these modules only wait for child processes. That of a ``%%bash`` may outlive its cell for a moment.
_WAITERS = ("torch._inductor.compile_worker.", "asyncio.unix_events")
# A cell waits so many seconds for its workers. Beside a thread that is awake, a look has to copy what it reads.
_TO_PARK = 0.002
# The key of tasks, callbacks and subshells among the clocks of threads.
_TASKS = 0

_OF_EVERY_THREAD = frozenset(vars(threading.Thread()))

# The threads of subshells that run a cell at this moment.
SUBSHELLS: set[int] = set()


class Background:
    """Made while nothing of the notebook runs: the threads of that moment are the kernel's."""

    def __init__(self) -> None:
        self._own_threads = set(threading.enumerate())
        # The loop of the cells, for other threads that ask.
        self._loop: asyncio.AbstractEventLoop | None = None
        # The `clocks` before the look of the last cell.
        self._looked: dict[int, object] = {}
        # The threads that slept outside the notebook's code when the cell first called a library. None if no such moment is known.
        self._workers: set[int] | None = None

    def runs(self) -> bool:
        """Whether a thread or a task of the notebook may change variables at any moment."""
        return any(True for _ in self.threads()) or self._has_other_work()

    def has_run(self) -> bool:
        """Whether they may have changed a variable that the cell cannot reach. Workers and new threads count as its foreign code."""
        now, workers = self.clocks(), self._workers
        is_same = now == self._looked if workers is None else all(now.get(it) == self._looked[it] for it in self._looked.keys() - workers)
        return not is_same or _TASKS in now

    def note_workers(self) -> None:
        """Code of the cell is about to run, and may start or wake threads."""
        if self._workers is None:
            found = {id(it) for it in self.threads() if not _is_in_the_notebook(it)}
            self._workers = found if self.clocks() == self._looked else None

    def after_work(self) -> tuple[dict[int, object], bool]:
        """The clocks, and whether threads have worked for the cell. A worker needs the interpreter once more to go back to sleep."""
        now = self.clocks()
        if self._workers is None or now == self._looked:
            return now, False
        end = time.monotonic() + _TO_PARK
        while self.may_wake() and time.monotonic() < end:
            time.sleep(_TO_PARK / 20)
        return self.clocks(), True

    def looked(self, clocks: dict[int, object]) -> None:
        self._looked, self._workers = clocks, None

    def may_wake(self) -> bool:
        """False if they all wait until another thread gives them work, as those of an idle pool do."""
        before = self.clocks()
        return _TASKS in before or not all(map(sleepers.is_parked, self.threads())) or self.clocks() != before

    def clocks(self) -> dict[int, object]:
        """Tasks have no clock, so they always count as having run."""
        return {id(it): sleepers.clock_of(it) for it in self.threads()} | ({_TASKS: object()} if self._has_other_work() else {})

    def _has_other_work(self) -> bool:
        return bool(SUBSHELLS) or any(True for _ in self.tasks()) or bool(self.callbacks())

    def threads(self) -> Iterator[threading.Thread]:
        for thread in threading.enumerate():
            if thread not in self._own_threads and _is_the_notebooks(thread):
                yield thread

    def tasks(self) -> Iterator[asyncio.Task[Any]]:
        try:
            if threading.current_thread() is threading.main_thread():
                self._loop = asyncio.get_running_loop()
            tasks = asyncio.all_tasks(self._loop)
        except RuntimeError:
            return  # not asked on a loop
        for task in tasks:
            if not _is_the_kernels(task):
                yield task

    def callbacks(self) -> list[Any]:
        """The notebook's functions that wait in the loop, as after ``call_later``. `tasks` finds the loop."""
        return list(filter(is_own_callback, stdlib.callbacks_of(self._loop)))


def _is_the_notebooks(thread: threading.Thread) -> bool:
    if not thread.is_alive() or type(thread).__module__.startswith(_KERNEL_PARTS) or thread.name.startswith("nbos"):
        return False
    if str(getattr(stdlib.target_of(thread), "__module__", "")).startswith(_WAITERS):
        return False
    return not _serves_script_magics(thread) and not _has_nothing_of_the_notebook(thread)


def _is_in_the_notebook(thread: threading.Thread) -> bool:
    """Whether it waits inside a function of the notebook, which can go on with any variable."""
    frame = sys._current_frames().get(thread.ident or 0)
    spaces = (it.f_globals for it, _ in traceback.walk_stack(frame))
    return frame is None or any(it is vars(sys.modules["__main__"]) or TRACKED.of_globals(it) is not None for it in spaces)


def _serves_script_magics(thread: threading.Thread) -> bool:
    """Whether it runs the loop on which IPython reads the pipes of ``%%bash`` and its like. The loop stays after the first such cell."""
    loop = getattr(stdlib.target_of(thread), "__self__", None)
    shell = InteractiveShell.instance() if loop is not None and InteractiveShell.initialized() else None
    return shell is not None and loop is getattr(shell.magics_manager.registry.get("ScriptMagics"), "event_loop", None)


def _has_nothing_of_the_notebook(thread: threading.Thread) -> bool:
    """Whether a library runs its own code on it and gave it no object to work with, as tqdm's monitor of slow progress bars.
    Such a thread may live as long as the process; each cell would end with a look at everything."""
    cls = type(thread)
    if cls.run is threading.Thread.run or is_notebook_class(cls):
        return False
    return all(map(_is_inert, (value for name, value in vars(thread).items() if name not in _OF_EVERY_THREAD)))


def _is_inert(value: Any) -> bool:
    if type(value) in ATOMS or is_a(value, threading.Event, types.BuiltinFunctionType, types.ModuleType):
        return True
    return is_a(value, types.FunctionType, type) and not is_made_here(value)


def _is_the_kernels(task: asyncio.Task[Any]) -> bool:
    if task.done():
        return True
    code = getattr(task.get_coro(), "cr_code", None)
    # A generator that is left early would swallow an interrupt at its end.
    return code is not None and bool([part for part in _KERNEL_PARTS if f"/{part}/" in code.co_filename])
