"""``python -m nbos_kernel.zygote SOCKET``: a process that has imported what a kernel needs and forks one for each order.

The imports are two thirds of a kernel's start, and what they make is half of a kernel's memory: forked kernels
share it. Nothing that a fork breaks exists here: no thread, no event loop, no ZeroMQ context. What starts threads
or reads the environment when it is imported (numpy's BLAS, torch) is left to the kernels.

Orders and answers are lines of JSON on the socket, in turns:

- ``{"t": "fork", "argv", "env", "cwd", "log"}`` → ``{"t": "forked", "pid"}`` or ``{"t": "failed", "why"}``
- ``{"t": "reap", "pid"}`` → ``{"t": "reaped", "status", "peak"}``: the wait status of a kernel that has ended (null: it has not),
  and the most bytes of memory that it had. Until then it keeps its number, so that the node cannot mistake another process for it.

It ends when the socket closes, with its node.
"""

from __future__ import annotations

import gc
import json
import os
import socket
import sys
import time
from contextlib import suppress
from typing import Any

from IPython.core.inputtransformer2 import TransformerManager

from nbos_kernel.compat import stdlib
from nbos_kernel.run import app
from nbos_kernel.run.late_env import move


def main() -> None:
    app.load()
    # Expressions that are compiled at their first use, in every kernel's first cell.
    TransformerManager().transform_cell("pass")
    control = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    control.connect(sys.argv[1])
    # What is there now is never looked at by the collector, which would write to it: the kernels go on sharing it.
    gc.collect()
    gc.freeze()
    order = _serve(control)
    if order is not None:
        _become(order)
        app.main()


def _serve(control: socket.socket) -> dict[str, Any] | None:
    """Returns in each kernel, with its order; in the zygote when its node is gone."""
    with control, control.makefile("rb") as orders:
        _send(control, {"t": "ready", "pid": os.getpid()})
        for line in orders:
            order = json.loads(line)
            if order["t"] == "reap":
                _send(control, {"t": "reaped", **_reap(order["pid"])})
                continue
            try:
                pid = os.fork()
            except OSError as error:
                _send(control, {"t": "failed", "why": str(error)})
                continue
            if pid == 0:
                return order
            _lead(pid)
            _send(control, {"t": "forked", "pid": pid})
    return None


def _send(control: socket.socket, answer: dict[str, Any]) -> None:
    with suppress(BrokenPipeError, ConnectionResetError):  # the end of the orders tells
        control.sendall(json.dumps(answer).encode() + b"\n")


def _lead(pid: int) -> None:
    """A kernel leads a process group of its own. Said by both sides: the side that needs it first finds it done."""
    with suppress(OSError):  # it has ended already
        os.setpgid(pid, pid)


def _reap(pid: int) -> dict[str, int | None]:
    with suppress(ChildProcessError):  # not a kernel of this zygote
        ended, status, usage = os.wait4(pid, os.WNOHANG)
        if ended:
            return {"status": status, "peak": usage.ru_maxrss * 1024}
    return {"status": None, "peak": None}


def _become(order: dict[str, Any]) -> None:
    """What an ordinary start would have given the process."""
    _lead(0)
    log = os.open(order["log"], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.close(log)
    move(order["env"], order["cwd"])
    # As `python -m nbos_kernel` has them.
    sys.argv[1:] = order["argv"]
    sys.orig_argv[:] = [sys.executable, "-m", "nbos_kernel", *order["argv"]]
    stdlib.count_log_times_from(time.time())
    multiprocessing = sys.modules.get("multiprocessing.process")
    if multiprocessing is not None:
        # Drawn when it was imported, and the same in all kernels: a process that has it can run code in the others' workers.
        multiprocessing.current_process().authkey = os.urandom(32)


if __name__ == "__main__":
    main()
