"""The kernel's side of a *trial*: a new process loads some groups as a standby would, and compares them with their descriptions.

The *examiner* is a process that imports the session's modules once, and forks for each trial. A trial is a file in memory with two
pickles: the groups that lead to these imports, and the other groups with the descriptions. The answer is a line of JSON.
"""

from __future__ import annotations

import json
import os
import pickle
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from nbos_kernel.audit.auditor import environment_of_scratch
from nbos_kernel.internal.audit.description import Description
from nbos_kernel.internal.groups.groups import Group, class_member, is_class
from nbos_kernel.internal.session.session import Session
from nbos_kernel.objects.kind import Kind
from nbos_kernel.settings.places import is_place
from nbos_kernel.settings.visible import NAME as VISIBLE_GPUS
from nbos_kernel.wire.chunks import CHUNK
from nbos_kernel.wire.delta import RANK_DEFINITIONS, RANK_IMPORTS, RANK_VARIABLES
from nbos_kernel.wire.frames import as_bytes_view
from nbos_kernel.wire.streams import Payload, Sink

# A group with more bytes beside its stream is first tried with untouched memory in their place.
LARGE = 64 << 20
# A variable that only a function names is first left out if a look at it takes more seconds.
_COSTLY = 0.02
# The examiner needs about this much with the largest libraries.
_IMPORTS = 1 << 30
# These settings are kept in files or ports that the examiner shares with the kernel.
_SHARED = ("@ipython.db", "@debugger")
_IN_BACKGROUND = 19
# An answer has this key if the copies have crashed their process.
CRASHED = ""


class Part(NamedTuple):
    """A group. A number among its buffers stands for so many bytes that are left out."""

    key: str
    names: list[str]
    rank: int
    inline: list[Any]
    buffers: list[Any]


class Undecided(Exception):
    """A trial says nothing about its copies."""


class Trial:
    def __init__(self, session: Session, described: dict[str, Description], *, is_thorough: bool) -> None:
        """`described` has the keys of groups. The trial refers to their memory until it is written."""
        self._session, self._is_thorough = session, is_thorough
        # Nothing was left out that could be the cause of a difference.
        self.is_complete = True
        keys = [it.key for it in session.ambient]
        seen = (it for it in session.ambient if it.key in session.ambient_seen and it.key not in _SHARED)
        settings = [_part(it.key, [], it.rank, session.codec.dump_value(session.ambient_seen[it.key])) for it in seen]
        first = [it for it in settings if keys.index(it.key) <= keys.index("@path")]
        modules = [_part(key, [], RANK_IMPORTS, Payload([pickle.dumps(names)])) for key, names in session.imports.recorded().items()]
        distrusted, session.codec.distrusted = session.codec.distrusted, {}
        try:
            groups = [self._group(it) for it in self._needed(described)]
        finally:
            session.codec.distrusted = distrusted
        self._sink = Sink(session.codec.check)
        pickle.dump((session.shell.starting_dir, first + modules), self._sink, 5)
        pickle.dump((settings[len(first) :] + groups, list(described.values())), self._sink, 5)

    def write(self, file: BinaryIO, check: Callable[[], None]) -> None:
        views = list(map(as_bytes_view, self._sink.parts))
        # The bytes are in the file, in the examiner, and in the objects that it makes of them.
        if _IMPORTS + 4 * sum(map(len, views)) > _free_memory():
            raise Undecided("too little memory is free")
        for view in views:
            for start in range(0, len(view), CHUNK):
                check()
                file.write(view[start : start + CHUNK])
        file.seek(0)

    def _needed(self, keys: Iterable[str]) -> Iterable[Group]:
        """These groups, those with places or kinds, and all that loading them can use."""
        groups = self._session.groups
        found = {key: groups.by_key[key] for key in keys} | {it.key: it for name, it in groups.by_member.items() if is_place(name)}
        found |= {it.key: it for it in groups.by_key.values() if any(issubclass(cls, Kind) for cls in it.facts.classes.values())}
        work = list(found.values())
        for facts in (it.facts for it in work):
            for member in (*map(class_member, facts.classes), *facts.uses, *facts.reads):
                group = groups.by_member.get(member)
                if group is None or group.key in found:
                    continue
                if member in facts.reads and group.cost > _COSTLY and not self._is_thorough:
                    self.is_complete = False
                else:
                    found[group.key] = group
                    work.append(group)
        return work

    def _group(self, group: Group) -> Part:
        self._session.unfolded.add(group.key)
        payload = self._session.codec.dump_isolated(self._session.values(group), group.facts, None)
        part = _part(group.key, group.names, RANK_DEFINITIONS if any(map(is_class, group.members)) else RANK_VARIABLES, payload)
        if self._is_thorough or size_of(group) <= LARGE:
            return part
        self.is_complete = False
        return part._replace(buffers=list(map(len, payload.buffers)))


class Examiner:
    """The process. It belongs to the main thread, and no method waits for its work."""

    def __init__(self, environment: dict[str, str], *, is_awaited: bool) -> None:
        self._socket, theirs = socket.socketpair()
        self._answer, self._is_in_background, self._makes_way = b"", not is_awaited, False
        self.asked_at = time.monotonic()
        with theirs:
            self._pid = spawn(environment, theirs)
        self._socket.setblocking(False)
        with suppress(OSError):
            if self._is_in_background:
                os.setpriority(os.PRIO_PROCESS, self._pid, _IN_BACKGROUND)
            Path(f"/proc/{self._pid}/oom_score_adj").write_text("1000")

    def ask(self, trial: Trial, check: Callable[[], None]) -> None:
        # Builds for an old C library, such as conda's, have no files in memory.
        with open(os.memfd_create("nbos-trial"), "w+b") if hasattr(os, "memfd_create") else tempfile.TemporaryFile() as file:
            trial.write(file, check)
            socket.send_fds(self._socket, [b"?"], [file.fileno()], socket.MSG_NOSIGNAL)
        self.asked_at = time.monotonic()

    def answer(self) -> dict[str, str] | None:
        """The first difference of each variable that has one; None while the trial runs."""
        while not self._answer.endswith(b"\n"):
            try:
                more = self._socket.recv(1 << 16)
            except BlockingIOError:
                return None
            if not more:
                raise Undecided("the process for the check has ended")
            self._answer += more
        line, self._answer = self._answer, b""
        return dict(json.loads(line))

    def hurry(self) -> bool:
        """Gives it the kernel's priority. False if that is not allowed, and the host has no processor to spare for it."""
        try:
            self._set_policy(makes_way=False)
            if self._is_in_background:
                os.setpriority(os.PRIO_PGRP, self._pid, os.getpriority(os.PRIO_PROCESS, 0))
        except OSError:
            return os.getloadavg()[0] < len(os.sched_getaffinity(0))
        return True

    def make_way(self, *, is_in_cell: bool) -> None:
        """Beside a process that is only nice, Linux wakes the threads of torch on one core. It takes the idle class for a free core."""
        with suppress(OSError):  # only a privileged process can leave that class again
            self._set_policy(makes_way=is_in_cell and self._is_in_background)

    def _set_policy(self, *, makes_way: bool) -> None:
        if makes_way != self._makes_way and self._is_child():
            for thread in _threads_below(self._pid):
                with suppress(ProcessLookupError):
                    os.sched_setscheduler(thread, os.SCHED_IDLE if makes_way else os.SCHED_OTHER, os.sched_param(0))
            self._makes_way = makes_way

    def _is_child(self) -> bool:
        """Code of the notebook may have collected the process, whose number is free then."""
        with suppress(OSError):
            os.waitid(os.P_PID, self._pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            return True
        return False

    def end(self) -> None:
        with suppress(OSError):
            self._socket.close()
        if self._is_child():
            with suppress(OSError):
                os.killpg(self._pid, signal.SIGKILL)
            threading.Thread(target=_collect, args=(self._pid,), name="nbos-examiner", daemon=True).start()


def spawn(environment: dict[str, str], theirs: socket.socket) -> int:
    """Starts an examiner on this socket, and gives its process id."""
    # A descriptor that compiled code has opened would be inherited with its lock.
    others = [(os.POSIX_SPAWN_CLOSE, it) for it in map(int, os.listdir("/proc/self/fd")) if it > 2]
    quiet = [(os.POSIX_SPAWN_OPEN, it, os.devnull, os.O_WRONLY, 0) for it in (1, 2)]
    # A file of the notebook's directory must not stand in for a module of Python. An interrupt is for the kernel's group only.
    return os.posix_spawn(
        sys.executable,
        [sys.executable, "-c", "import os; os.chdir('/'); import nbos_kernel.internal.audit.examiner as it; it.main()"],
        {**environment_of_scratch(environment), VISIBLE_GPUS: ""},
        file_actions=[(os.POSIX_SPAWN_DUP2, theirs.fileno(), 0), *quiet, *others],
        setpgroup=0,
    )


def size_of(group: Group) -> int:
    return sum(layout["size"] for layout in group.layouts)


def _threads_below(pid: int) -> Iterator[int]:
    """Each thread comes before its children are listed, because a child inherits its policy."""
    for task in Path(f"/proc/{pid}/task").glob("*"):
        yield int(task.name)
        with suppress(OSError):
            for child in (task / "children").read_text().split():
                yield from _threads_below(int(child))


def _collect(pid: int) -> None:
    with suppress(OSError):
        os.waitpid(pid, 0)


def _part(key: str, names: list[str], rank: int, payload: Payload) -> Part:
    return Part(key, names, rank, list(map(pickle.PickleBuffer, payload.inline())), list(map(pickle.PickleBuffer, payload.buffers)))


def _free_memory() -> int:
    """Bytes, on the host and within the limits of this process's cgroups."""
    free = [int(Path("/proc/meminfo").read_text().partition("MemAvailable:")[2].split()[0]) << 10]
    for folder, limit, used in _cgroups():
        with suppress(OSError, ValueError, KeyError):
            counts = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
            free.append(int((folder / limit).read_text()) - sum(int(counts[it]) for it in used))
    return min(free)


def _cgroups() -> Iterator[tuple[Path, str, tuple[str, str]]]:
    with suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            for above in (Path(path[1:]), *Path(path[1:]).parents):
                if not controllers:
                    yield "/sys/fs/cgroup" / above, "memory.max", ("anon", "shmem")
                elif "memory" in controllers:
                    yield "/sys/fs/cgroup/memory" / above, "memory.limit_in_bytes", ("total_rss", "total_shmem")
