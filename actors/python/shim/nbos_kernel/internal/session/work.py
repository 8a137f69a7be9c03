"""What the notebook has at work beside its cells: threads, tasks and child processes.

They cannot leave their process. So the session's record says what is at work and where: the cluster moves such a session only if
it has to, and the notebook is told then. What only waits for something to do is not at work: an idle pool, a monitor of
progress bars. A server in a thread is at work, because its pages may be asked for at any time.
"""

from __future__ import annotations

import json
import os
import resource
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType, FrameType
from typing import Any

from nbos_kernel.compat import stdlib
from nbos_kernel.internal.session import sleepers
from nbos_kernel.internal.session.background import Background
from nbos_kernel.internal.session.ports import Ports
from nbos_kernel.objects.pins import BOOK
from nbos_kernel.settings.magics import is_library_file
from nbos_kernel.wire.delta import Delta, Packed

# `state/work.rs` reads the group with this key.
KEY = "@work"
_RANK = 0

# Seconds after which the record says anew when the work was last seen.
_RENEW = 60.0
# Work that pauses for less is still listed, so that the record does not change with each pause.
_PAUSE = 3.0
# Library code that takes a smaller part of a processor than this waits for something to do.
_BUSY = 0.02
# Seconds between two looks at the processor time of a thread or process.
_BETWEEN = 0.2
_TICKS = os.sysconf("SC_CLK_TCK")
_MOST = 20
_LONGEST = 80

# Functions of the standard library in which a thread waits for others.
_WAITS = frozenset({"wait", "get", "join", "acquire", "_wait_for_tstate_lock", "select", "poll", "accept", "_worker"})
# Parts of the command of a process that a pool keeps for its tasks, or that cleans up after one.
_POOLS = ("multiprocessing", "loky", "joblib", "torch/_inductor/compile_worker", "torch_shm_manager")
# The node marks a kernel and all that it starts with this limit, whose lowest bits are the kernel's id (`isolation/src/lineage.rs`).
_RLIMIT_LOCKS = 10
_PID_BITS = (1 << 22) - 1
# Seconds that one look waits for the commands of processes that start.
_START = 2.0
# Fields of /proc/PID/stat, counted from the state.
_FLAGS, _NICE, _END_OF_ENVIRONMENT = 6, 16, 48
# Linux's `PF_EXITING`.
_EXITING = 4
# The cgroup of an isolated kernel has this in its path.
_ISOLATED = "nbos-users-"

Item = dict[str, str]


class Work:
    def __init__(self) -> None:
        # When each was last seen at work, and its processor time at a look.
        self._worked: dict[str, float] = {}
        self._spent: dict[str, tuple[float, float]] = {}
        self._processes: list[tuple[str, Item, bool]] = []
        self._ports = Ports()
        # What the session's record says.
        self._told: dict[str, Any] | None = None

    def learn(self, record: bytes | None) -> None:
        """Another process has written the record, or taken it away."""
        self._told = None if record is None else json.loads(record)

    def forget(self) -> None:
        """What the record says is not known any more."""
        self._told = {"pid": None, "seen": 0}

    def is_known(self) -> bool:
        """The session has a record."""
        return self._told is not None

    def is_of_another(self) -> bool:
        """The record speaks of another process: the next cell of this one corrects it."""
        return self._told is not None and self._told.get("pid") != os.getpid()

    def has_processes(self) -> bool:
        return bool(self._processes)

    def at_work(self, background: Background) -> list[Item]:
        """The threads, tasks and servers that do not only wait for something to do."""
        return self._look(background, closely=False)

    def report(self, delta: Delta, background: Background, *, closely: bool, exactly: bool) -> None:
        """Add what is new to the delta. Child processes are looked for only `closely`; `exactly` is for a session that is about to move."""
        now = time.time()
        items = self._look(background, closely)
        told, mine = self._told, {"host": BOOK.host, "pid": os.getpid(), "items": items}
        if not items:
            # The record of another process outlasts a pass, because the next cell has to tell the user of that work.
            if told is not None and not (closely and self.is_of_another()):
                delta.deleted.append(KEY)
                self._told = None
            return
        if told is not None and {**told, "seen": None} == {**mine, "seen": None} and not exactly and now - told["seen"] < _RENEW:
            return
        self._told = {**mine, "seen": int(now)}
        text = json.dumps(self._told).encode()
        delta.add(KEY, [], _RANK, Packed([text], len(text), []))

    def _look(self, background: Background, closely: bool) -> list[Item]:
        now = time.monotonic()
        if closely:
            self._processes = list(_children())
        found: list[tuple[str, Item, bool]] = []
        frames = sys._current_frames()
        for thread in background.threads():
            frame = frames.get(thread.ident or 0)
            key = f"thread {thread.ident}"
            name, waits = _function(frame), _waits(frame)
            has_spent = self._uses_processor(key, f"/proc/self/task/{thread.native_id}/stat", now)
            busy = name is not None and not waits or has_spent and not sleepers.is_between_tasks(frame)
            what = name or getattr(stdlib.target_of(thread), "__qualname__", type(thread).__qualname__)
            found.append((key, {"kind": "thread", "name": thread.name, "what": what}, busy))
        for port in self._ports.listening() if found else ():
            found.append((f"port {port}", {"kind": "server", "name": f"port {port}", "what": "listening"}, True))
        for task in background.tasks():
            what = getattr(task.get_coro(), "__qualname__", "")
            found.append((f"task {id(task)}", {"kind": "task", "name": task.get_name(), "what": what}, True))
        for what in sorted({getattr(it, "__qualname__", type(it).__name__) for it in background.callbacks()}):
            found.append((f"callback {what}", {"kind": "task", "name": "callback", "what": what}, True))
        for pid, item, waits in self._processes:
            busy = not waits or self._uses_processor(f"process {pid}", f"/proc/{pid}/stat", now)
            found.append((f"process {pid}", item, busy))
        self._worked = {key: now if busy else self._worked[key] for key, _, busy in found if busy or key in self._worked}
        self._spent = {key: spent for key, spent in self._spent.items() if any(key == it[0] for it in found)}
        return [
            {name: text[:_LONGEST] for name, text in item.items()}
            for key, item, _ in found
            if now - self._worked.get(key, -_PAUSE) < _PAUSE
        ][:_MOST]

    def _uses_processor(self, key: str, stat: str, now: float) -> bool:
        before = self._spent.get(key)
        if before is not None and now - before[1] < _BETWEEN:
            return now - self._worked.get(key, -_PAUSE) < _PAUSE
        try:
            fields = _text(stat).rpartition(")")[2].split()
        except OSError:
            return False  # it has ended
        spent = (int(fields[11]) + int(fields[12])) / _TICKS
        self._spent[key] = spent, now
        return before is not None and (spent - before[0]) / (now - before[1]) > _BUSY


def _function(frame: FrameType | None) -> str | None:
    """The first function of the notebook, or of its own modules, that a thread is in."""
    name = None
    while frame is not None:
        if not _is_library(frame.f_code):
            name = frame.f_code.co_name
        frame = frame.f_back
    return name


def _waits(frame: FrameType | None) -> bool:
    """Whether a thread waits for as long as it takes until others give it something to do."""
    while frame is not None and _is_library(frame.f_code):
        if frame.f_code.co_name in _WAITS:
            return frame.f_locals.get("timeout") in (None, -1)
        frame = frame.f_back
    return False


def _is_library(code: CodeType) -> bool:
    return is_library_file(code.co_filename) or code.co_filename.startswith("<frozen")


def _children() -> Iterator[tuple[str, Item, bool]]:
    """Processes that this one has started and that live, but for the kernel's own; and whether each may only wait for tasks."""
    known = {str(process.pid): process for process in stdlib.children_of_multiprocessing()}
    pools = {
        pid for thread in threading.enumerate() for pid in getattr(thread, "processes", None) or ()
    }  # `ProcessPoolExecutor` has such threads
    ids, until = _ids() + _orphans(), time.monotonic() + _START
    for pid in ids:
        with suppress(OSError):
            command = command_of(pid, until)
            if command is None:
                continue
            if "debugpy" in command or "nbos_kernel.audit" in command or "nbos_kernel.internal.audit" in command:
                continue
            waits = not command or any(part in command for part in _POOLS)
            if pid in known:  # it was forked, and has the command of this one
                waits, command = known[pid].daemon or int(pid) in pools, known[pid].name
            yield pid, {"kind": "process", "name": pid, "what": command}, waits


def command_of(pid: str, until: float) -> str | None:
    """None for a process that ends. Linux lets the parent go on before a new program has its command, so this waits for it."""
    while True:
        # The state is read on both sides, because the command goes at the start of an end, and comes at the end of a start.
        is_starting = _state(pid)[_END_OF_ENVIRONMENT] == "0"
        command, state = _text(f"/proc/{pid}/cmdline").replace("\0", " ").strip(), _state(pid)
        if state[0] == "Z" or int(state[_FLAGS]) & _EXITING:
            return None
        # A process of nbos with a low priority can take seconds to start.
        if command or not is_starting or int(state[_NICE]) > os.nice(0) or time.monotonic() >= until:
            return command
        time.sleep(0.001)


def _state(pid: str) -> list[str]:
    return _text(f"/proc/{pid}/stat").rpartition(")")[2].split()


def _ids() -> list[str]:
    ids: list[str] = []
    for task in os.listdir("/proc/self/task"):
        with suppress(OSError):
            ids += _text(f"/proc/self/task/{task}/children").split()
    return ids


def _orphans() -> list[str]:
    """Processes that would end with this one although they have lost their parents, as after `nohup … &` or `setsid`."""
    own, cgroup, mark = os.getpid(), "", resource.getrlimit(_RLIMIT_LOCKS)[0]
    with suppress(OSError):
        cgroup = _text("/proc/self/cgroup")

    def is_member(pid: int) -> bool:
        if _ISOLATED in cgroup:
            return _text(f"/proc/{pid}/cgroup") == cgroup
        return os.getpgid(pid) == own or (mark & _PID_BITS == own and resource.prlimit(pid, _RLIMIT_LOCKS)[0] == mark)

    parents = {own: 0}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError, IndexError):
            # The parent is a member where it is a sandbox.
            if pid not in (own, os.getppid()) and is_member(pid):
                parents[pid] = int(_state(str(pid))[1])
    return [str(pid) for pid, parent in parents.items() if pid != own and parent not in parents]


def _text(path: str) -> str:
    with open(path, "rb", buffering=0) as file:
        return file.read().decode(errors="replace")
