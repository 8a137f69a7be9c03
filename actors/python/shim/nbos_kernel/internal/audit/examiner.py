"""The other side of a ``trial``. Its standard input is the socket to the kernel.

Each trial has a fork of its own. So no copy can rely on an earlier one, no ``__del__`` runs, and no file stays open.
"""

from __future__ import annotations

import asyncio
import json
import os
import pickle
import select
import signal
import socket
import threading
from typing import Any, BinaryIO

from nbos_kernel.audit.scratch import Scratch
from nbos_kernel.internal.audit.comparison import Comparison
from nbos_kernel.internal.audit.description import Describer
from nbos_kernel.internal.audit.trial import CRASHED, Part
from nbos_kernel.internal.groups.groups import is_class
from nbos_kernel.settings.torch_options import neutral
from nbos_kernel.settings.visible import VISIBLE
from nbos_kernel.wire import streams


class Examiner(Scratch):
    def examine(self, file: BinaryIO, parts: list[Part]) -> None:
        self._load(parts)
        pid = os.fork()
        if not pid:
            try:
                self._say(asyncio.run(self._differences(file)))
                os._exit(0)
            finally:
                os._exit(1)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        if -code in (signal.SIGSEGV, signal.SIGBUS, signal.SIGILL):
            self._say({CRASHED: f"its copy crashes Python with {signal.Signals(-code).name}"})
        elif code:
            os._exit(1)

    async def _differences(self, file: BinaryIO) -> dict[str, str]:
        """This runs on a loop, because a copy may ask for the running one as in a kernel."""
        parts, descriptions = pickle.load(file)
        file.truncate(0)
        found = {it["key"]: f"a class that it needs cannot be made there: {it['why']}" for it in self._load(parts) if is_class(it["key"])}
        namespace = self._session.namespace
        with neutral():
            for it in descriptions:
                found |= Comparison(it, Describer(namespace, self._names(), is_outline=it.is_outline), namespace).differences()
        return found

    def _load(self, parts: list[Part]) -> list[dict[str, Any]]:
        groups = [{"key": it.key, "names": it.names, "rank": it.rank, "size": 0, "buffers": []} for it in parts]
        bodies = [streams.Body(b"".join(it.inline), list(map(_memory, it.buffers))) for it in parts]
        return self._apply.run({"need": 0, "groups": groups, "deleted": [], "deferred": [], "failed": [], "pinned": []}, bodies)

    def _say(self, answer: dict[str, str]) -> None:
        self._socket.sendall(json.dumps(answer).encode() + b"\n")


def _memory(buffer: Any) -> Any:
    if type(buffer) is int:
        return streams.memory(buffer, False)
    return buffer if type(buffer) is bytearray else bytearray(buffer)


def _end_with(kernel: socket.socket) -> None:
    """An import or a trial may hang."""
    watch = select.poll()
    watch.register(kernel, select.POLLHUP)
    watch.poll()
    os.killpg(0, signal.SIGKILL)


def main() -> None:
    kernel = socket.socket(fileno=os.dup(0))
    kernel.setblocking(True)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    threading.Thread(target=_end_with, args=(kernel,), name="nbos-end", daemon=True).start()
    VISIBLE.watch()
    examiner = None
    while descriptors := socket.recv_fds(kernel, 1, 1)[1]:
        with open(descriptors[0], "r+b") as file:
            directory, parts = pickle.load(file)
            if examiner is None:
                os.chdir(directory)
                examiner = Examiner(kernel)
            examiner.examine(file, parts)
    os._exit(0)
