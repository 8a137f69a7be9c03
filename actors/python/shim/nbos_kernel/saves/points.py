"""A save point, and the running cell as loops and callbacks see it."""

from __future__ import annotations

import enum
import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

# The variable that holds the iterator of `steps`, so that a save point has its position. Stored state has this name.
ITERATOR = "_nbos_steps"
# A loop works so many times as long as its last save point took. Save points then take 2.5 % of its time, which leaves some of the promised
# 3 % to the hosts' work on them.
_WORK_A_PAUSE = 40
# Seconds between two save points at least: each is an entry of the log.
_SHORTEST = 1.0


@dataclass(frozen=True)
class Point:
    """The process's part of `SavePoint` in `actors/kernel/src/state/save_point.rs`."""

    place: str
    rest: str | None
    obstacle: str = ""
    is_in_loop: bool = False
    resumes_unasked: bool = False
    yields: bool = False


class Outcome(enum.Enum):
    SAVED = enum.auto()
    FAILED = enum.auto()
    # The log has not answered in time, and may still take it.
    UNDECIDED = enum.auto()


class Cell:
    """The cell that runs in the main shell. `commit` makes a save point, and warns if it fails."""

    running: Cell | None = None

    def __init__(self, code: str, shell: Any, commit: Callable[[Point], Outcome], why_it_stays: Callable[[Any], str | None]) -> None:
        self.code, self.shell, self.why_it_stays = code, shell, why_it_stays
        # A loop or a callback makes the save points. Any other would lie in the middle of one of its iterations.
        self.is_in_loop = False
        # The notebook or the replica has asked for a save point at the next iteration.
        self.is_wanted = False
        # These are called when its code has ended.
        self.at_end: list[Callable[[], None]] = []
        # The seconds of the last save point in which others had the GPUs. They do not put the next one off.
        self.yielded = 0.0
        self._commit = commit
        self._due = 0.0
        self._pid = os.getpid()
        self._streams = sys.stdout, sys.stderr

    @classmethod
    def current(cls) -> Cell | None:
        """None outside nbos, on other threads and in child processes: they cannot make the session stand still."""
        cell = cls.running
        return cell if cell is not None and cell._pid == os.getpid() and threading.current_thread() is threading.main_thread() else None

    def is_due(self) -> bool:
        return self.is_wanted or time.monotonic() >= self._due

    def save(self, point: Point, *, since: float | None = None, is_inside: bool = False) -> Outcome:
        """`since`: the pause has begun then, with the writing of a checkpoint.

        `is_inside`: calls or blocks are under way that never end if the cell is cut. They may have redirected the output, as progress bars
        do, so the save point gets the streams with which the cell began.
        """
        since, self.is_wanted, streams = since or time.monotonic(), False, (sys.stdout, sys.stderr)
        try:
            if is_inside or point.rest is None:
                sys.stdout, sys.stderr = self._streams
            return self._commit(point)
        finally:
            sys.stdout, sys.stderr = streams
            self.paused(since + self.yielded)
            self.yielded = 0.0

    def paused(self, since: float) -> None:
        now = time.monotonic()
        self._due = now + max(_SHORTEST, _WORK_A_PAUSE * (now - since))


def warn(text: str) -> None:
    with suppress(Exception):  # the notebook may have replaced sys.stderr
        print(f"nbos: {text}", file=sys.stderr, flush=True)


def warn_of_failure(why: object) -> None:
    warn(f"NB0935: no save point was made, and the cell goes on: {why}")


def cannot_resume(obstacle: str, *, resume: bool) -> None:
    """The user hears of it before the training, and not after its host is lost."""
    if resume:
        raise RuntimeError(f"NB0934: with resume=True the cell has to be able to go on from a save point, but {obstacle}")
    warn(f"NB0934: `%resume` will not be able to go on from these save points, because {obstacle}")
