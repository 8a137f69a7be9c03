"""Tells whether other threads may be in the middle of a call to a GPU, where no gate can hold them back."""

from __future__ import annotations

import os
import sys
import threading
import time
import traceback
from types import FrameType
from typing import NamedTuple

_GATE = "nbos_kernel.internal.gpu.gate"
# A thread below a frame of these modules computes without passing the gate again.
_COMPUTING = ("torch.autograd", "torch._dynamo", "torch._functorch", "torch.jit", "torch.cuda", _GATE)
# The system's numbers of the calls with which versions of Python sleep, and of `epoll_wait` and `epoll_pwait` for compiled event loops.
_SLEEPS = {"x86_64": (b"35", b"230", b"270", b"232", b"281"), "aarch64": (b"101", b"115", b"72", b"22")}.get(os.uname().machine, ())
# A busy thread is looked at so often, until it has been seen in two places.
_LOOKS = 4


class _Look(NamedTuple):
    # Nanoseconds of processor time.
    spent: int
    place: tuple[int, int]
    sleeps: bool
    computes: bool
    # It waits for a timer or an event. A loop that wakes up every millisecond is found in that same place each time.
    polls: bool


class Threads:
    def __init__(self) -> None:
        # The last look at each thread that has been seen waiting.
        self._waiting: dict[int | None, _Look] = {}

    def in_call(self, threads: list[threading.Thread], *, may_run: bool) -> threading.Thread | None:
        """A thread that may still be in a call that it has begun by now. It is not if it waits for something else than the interpreter,
        or, where it `may_run`, if it has been seen to go on."""
        first = {thread: look for thread in threads if (look := _look(thread)) is not None}
        self._waiting = {it.ident: look for it, look in first.items() if self._waiting.get(it.ident) == look}
        unknown = {thread: look for thread, look in first.items() if thread.ident not in self._waiting}
        unknown = {thread: look for thread, look in unknown.items() if look.computes or not (may_run and look.polls)}
        for _ in range(_LOOKS):
            if not unknown or any(look.computes for look in unknown.values()):
                break
            # A thread that waits for the interpreter wakes up once in each interval.
            time.sleep(min(1.5 * sys.getswitchinterval(), 0.1))
            for thread, before in list(unknown.items()):
                look = _look(thread)
                if look == before and before.sleeps:
                    self._waiting[thread.ident] = unknown.pop(thread)
                elif look is None or (may_run and (look.polls or look.place != before.place) and not look.computes):
                    del unknown[thread]
                else:
                    unknown[thread] = look
        return max(unknown, key=lambda it: unknown[it].computes, default=None)


def starts_cuda(thread: threading.Thread) -> bool:
    modules = _modules(sys._current_frames().get(thread.ident or 0))
    return modules[:1] == [_GATE] or "torch.cuda" in modules


def _modules(frame: FrameType | None) -> list[str]:
    """The modules of a stack, the innermost first."""
    return [] if frame is None else [str(it.f_globals.get("__name__")) for it, _ in traceback.walk_stack(frame)]


def _look(thread: threading.Thread) -> _Look | None:
    """None when the thread has ended."""
    frame: FrameType | None = sys._current_frames().get(thread.ident or 0)
    if frame is None or thread.native_id is None:
        return None
    place, computes = (id(frame.f_code), frame.f_lasti), any(it.startswith(_COMPUTING) for it in _modules(frame))
    try:
        with open(f"/proc/self/task/{thread.native_id}/stat", "rb", buffering=0) as stat:
            sleeps = stat.read().rpartition(b")")[2].split()[0] == b"S"
        # This is Linux's clock of one thread. `pthread_getcpuclockid` may crash on a thread that has just ended.
        return _Look(time.clock_gettime_ns(~thread.native_id << 3 | 6), place, sleeps, computes, _polls(thread, frame))
    except (OSError, IndexError):
        return None


def _polls(thread: threading.Thread, frame: FrameType) -> bool:
    if (frame.f_globals.get("__name__"), frame.f_code.co_name) in (("selectors", "select"), ("threading", "wait")):
        return True
    try:
        with open(f"/proc/self/task/{thread.native_id}/syscall", "rb", buffering=0) as call:
            return call.read().partition(b" ")[0] in _SLEEPS
    except OSError:
        return False
