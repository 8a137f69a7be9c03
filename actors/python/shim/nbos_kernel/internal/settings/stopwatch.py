"""The time that nbos takes before and between the statements of a cell, for ``%nbos why``."""

from __future__ import annotations

import time


class Stopwatch:
    """A stopwatch adds up the time inside its ``with`` blocks, and counts nested blocks once."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.nanoseconds = self._depth = self._start = 0

    def __enter__(self) -> None:
        self._start = self._start if self._depth else time.perf_counter_ns()
        self._depth += 1

    def __exit__(self, *_: object) -> None:
        self._depth -= 1
        self.nanoseconds += 0 if self._depth else time.perf_counter_ns() - self._start


# Only the main thread uses this stopwatch.
BEFORE_CODE = Stopwatch()
