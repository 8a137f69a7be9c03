"""``CUDA_VISIBLE_DEVICES`` on a host that shows its GPUs only to cells with a lease.

A notebook was written for a machine of its own, so the numbers that it writes there are positions among the GPUs of its cell. The
variable itself always has uuids of the lease, for CUDA and for child processes. The notebook's text is kept beside it, and travels.

A Python library that asks for GPUs without starting CUDA reads the variable, as ``torch.cuda.is_available`` does. So its question is
seen here too.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from types import FrameType
from typing import Any

NAME = "CUDA_VISIBLE_DEVICES"
_KEY = os.fsencode(NAME)
# The variable as a shell command sets it.
_ASSIGNED = re.compile(rf"""\b({NAME}=["']?)(\d[\d,]*)(?![\w-])""")


class Postponed(BaseException):
    """A library asks for a GPU where the answer would be wrong. It is no `Exception`, so that the library keeps no answer."""


class Visible:
    def __init__(self) -> None:
        # The host hides its GPUs, and the variable is watched.
        self.is_on = False
        # The notebook's own text; None as long as it has written none.
        self.chosen: str | None = None
        # A library has asked outside a lease, and may have kept the answer.
        self.was_asked = False
        # Modules of the session that have asked while they were imported.
        self.askers: set[str] = set()
        # The process before this one found no GPU, so any library may be an asker.
        self.is_wary = False
        # It is called before the notebook's text changes.
        self.before_change: Callable[[], None] = lambda: None
        # It is called before a library asks, with None, and before a child process starts, with its command. It may get a lease.
        self.before_use: Callable[[Any], None] = lambda _: None
        self._lent: tuple[str, ...] = ()
        self._refusing: int | None = None

    def watch(self) -> None:
        """Begins, if the host hides its GPUs. It is called before the state of the notebook begins."""
        self.is_wary |= os.environ.pop("NBOS_FOUND_NO_GPU", None) is not None
        if not self.is_on and os.environ.get(NAME) == "":
            self.is_on = True
            _watch_environ(self)
            _watch_children(self)

    def lend(self, uuids: Sequence[str]) -> None:
        """These are the GPUs from now on; none between cells."""
        self._lent = tuple(uuids)
        self.choose(self.chosen)

    def choose(self, text: str | None) -> None:
        if text != self.chosen:
            self.before_change()
        self.chosen = text
        shown = self.translated(text)
        os.putenv(NAME, shown)
        vars(os.environ)["_data"][_KEY] = os.fsencode(shown)

    def written(self, text: str) -> None:
        """Code sets the variable. It may put back what it has read there: uuids, or the empty text of a cell without a lease."""
        if text or self._lent:
            self.choose(",".join(str(self._lent.index(it)) if it in self._lent else it for it in text.split(",")))

    def positions(self, text: str | None) -> list[int]:
        """The lent GPUs that a text names. As in CUDA, the list ends before the first name that is no device."""
        if text is None:
            return list(range(len(self._lent)))
        found: list[int] = []
        for name in map(str.strip, text.split(",")):
            position = int(name) if name.isdecimal() else self._lent.index(name) if name in self._lent else len(self._lent)
            if position >= len(self._lent) or position in found:
                break
            found.append(position)
        return found

    def translated(self, text: str | None) -> str:
        return ",".join(self._lent[position] for position in self.positions(text))

    def in_command(self, command: str) -> str:
        """A shell command, with uuids in place of the numbers that it gives to the variable."""
        return _ASSIGNED.sub(lambda found: found[1] + self.translated(found[2]), command) if self.is_on else command

    def wants_none(self) -> bool:
        """Whether the notebook hides all GPUs from itself, on any machine."""
        return self.chosen is not None and not self.chosen.strip()[:1].isalnum()

    @contextlib.contextmanager
    def refusing(self) -> Iterator[None]:
        """A library that asks on this thread gets `Postponed`."""
        self._refusing = threading.get_ident()
        try:
            yield
        finally:
            self._refusing = None

    def watch_question(self, module: Any, name: str) -> None:
        """This compiled function asks CUDA itself, and so does not read the variable through Python."""
        if self.is_on and (function := getattr(module, name, None)) is not None:

            @functools.wraps(function)
            def watched() -> Any:
                self.read_by(sys._getframe(1))
                return function()

            setattr(module, name, watched)

    def read_by(self, frame: FrameType | None) -> None:
        while frame is not None:
            if frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") != "__main__":
                self.askers.add(str(frame.f_globals.get("__name__")))
            frame = frame.f_back
        if self._refusing == threading.get_ident():
            raise Postponed
        self.before_use(None)
        self.was_asked |= not self._lent and not self.wants_none()


def _watch_environ(visible: Visible) -> None:
    """The class is that of ``os.environb`` too. A copy of all variables does not call ``get``, so it is no question."""
    cls: Any = type(os.environ)
    get, put, delete = cls.get, cls.__setitem__, cls.__delitem__

    @functools.wraps(get)
    def watched_get(self: Any, key: Any, default: Any = None) -> Any:
        if self.encodekey(key) != _KEY:
            return get(self, key, default)
        visible.read_by(sys._getframe(1))
        return self.decodevalue(os.fsencode(visible.translated(visible.chosen)))

    @functools.wraps(put)
    def watched_put(self: Any, key: Any, value: Any) -> None:
        if self.encodekey(key) == _KEY:
            visible.written(os.fsdecode(self.encodevalue(value)))
        else:
            put(self, key, value)

    @functools.wraps(delete)
    def watched_delete(self: Any, key: Any) -> None:
        delete(self, key)
        if self.encodekey(key) == _KEY:
            visible.choose(None)  # without the variable CUDA would show all GPUs of the host
            del self._data[_KEY]

    cls.get, cls.__setitem__, cls.__delitem__ = watched_get, watched_put, watched_delete


def _watch_children(visible: Visible) -> None:
    """All functions of ``subprocess`` end in this method."""
    cls: Any = subprocess.Popen
    start = cls._execute_child

    @functools.wraps(start)
    def watched(self: Any, args: Any, executable: Any, preexec: Any, close: Any, passed: Any, cwd: Any, env: Any, *rest: Any) -> None:
        visible.before_use(args)
        if env is not None:
            env = {os.fsdecode(name): value for name, value in env.items()}
            env[NAME] = visible.translated(os.fsdecode(env[NAME]) if NAME in env else None)
        if isinstance(args, str):
            args = visible.in_command(args)
        elif isinstance(args, list | tuple):
            args = [visible.in_command(it) if isinstance(it, str) else it for it in args]
        start(self, args, executable, preexec, close, passed, cwd, env, *rest)

    cls._execute_child = watched


# One for the process, as its environment is.
VISIBLE = Visible()
