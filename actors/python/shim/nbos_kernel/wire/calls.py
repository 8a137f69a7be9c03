"""Requests of this process that its replica answers in any case: it has a deadline for each."""

from __future__ import annotations

import itertools
import queue
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from nbos_kernel.wire.streams import Body

# While an answer is waited for, an interrupt is looked for so often (s).
_LOOK_EVERY = 0.2
# Requests that a cell makes while its code runs have numbers from here on: `OF_RUNNING_CELL` in `actors/kernel/src/replica/files.rs`.
OF_RUNNING_CELL = 1 << 40

Frame = tuple[dict[str, Any], list[Body]]


class Call:
    def __init__(self, number: int) -> None:
        self.number = number
        self.answers: queue.SimpleQueue[Frame] = queue.SimpleQueue()

    def wait(self, check: Callable[[], None]) -> Frame:
        """`check` may raise to give up."""
        while True:
            with suppress(queue.Empty):
                return self.answers.get(timeout=_LOOK_EVERY)
            check()


class Calls:
    """For any thread."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self._open: dict[int, Call] = {}

    @contextmanager
    def open(self, first: int = 0) -> Iterator[Call]:
        call = Call(first + next(self._numbers))
        self._open[call.number] = call
        try:
            yield call
        finally:
            del self._open[call.number]

    def answered(self, header: dict[str, Any], bodies: list[Body]) -> None:
        """An answer that nobody waits for any more is dropped."""
        if (call := self._open.get(header.get("need", 0))) is not None:
            call.answers.put((header, bodies))
