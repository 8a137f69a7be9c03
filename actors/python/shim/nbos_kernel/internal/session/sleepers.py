"""Linux says whether a thread has run, and what it waits for. Many libraries leave threads behind that do nothing for hours."""

from __future__ import annotations

import platform
import sys
import threading
import time
from concurrent.futures import thread as pools
from contextlib import suppress
from types import FrameType

_FUTEX = {"x86_64": "202", "aarch64": "98"}.get(platform.machine())
# Only code of Python ends a wait in these files. Compiled code may wait for threads of its own.
_WAITS_FOR_PYTHON = (threading.Condition.wait.__code__.co_filename, pools.ThreadPoolExecutor.submit.__code__.co_filename)


def clock_of(thread: threading.Thread) -> object:
    """A value that stays equal only while the thread does not run."""
    with suppress(OSError):
        # This is `pthread_getcpuclockid`, which may crash for a thread that has just ended.
        spent = time.clock_gettime_ns(~(thread.native_id or 0) << 3 | 6)
        # A sandbox counts whole milliseconds, and would miss a short run.
        if spent % 1_000_000:
            return spent
    return object()


def is_between_tasks(frame: FrameType | None) -> bool:
    """Whether a thread with this innermost frame is a pool's worker without a task. The time that it has spent was its caller's."""
    return frame is not None and frame.f_code.co_name == "_worker" and frame.f_code.co_filename in _WAITS_FOR_PYTHON


def is_parked(thread: threading.Thread) -> bool:
    """Whether it sleeps until another thread wakes it."""
    try:
        with open(f"/proc/self/task/{thread.native_id}/syscall") as file:
            call = file.read().split()
        # A thread that was woken shows its old call until its processor has queued it.
        with open(f"/proc/self/task/{thread.native_id}/stat", "rb") as status:
            if status.read().rpartition(b")")[2].split()[0] != b"S":
                return False
        code = sys._current_frames()[thread.ident or 0].f_code
    except (OSError, LookupError):
        return False
    if call[0] == _FUTEX:
        # The wait for the interpreter's lock has a time limit.
        return call[4] == "0x0" and code.co_name in ("wait", "_worker") and code.co_filename in _WAITS_FOR_PYTHON
    # The manager of a pool of processes listens to pipes, on which no result comes without a task.
    return call[0].isdigit() and code.co_name == "select" and vars(thread).get("pending_work_items") == {}
