"""Frames that were received and are not served yet. The replica waits for each answer before it sends more."""

from __future__ import annotations

import collections
import threading
import time
from collections.abc import Callable
from typing import Any

from nbos_kernel.run.shield import Shield
from nbos_kernel.wire.calls import Frame
from nbos_kernel.wire.streams import Body

# Seconds after which an interrupt ends a wait.
_LOOK_EVERY = 0.05


class Inbox:
    """For any thread."""

    def __init__(self, shield: Shield) -> None:
        self._shield = shield
        self._frames: collections.deque[Frame] = collections.deque()
        self._arrived = threading.Condition()

    def put(self, header: dict[str, Any], bodies: list[Body]) -> bool:
        """False when the frame only repeats one that still waits."""
        with self._arrived:
            if header["t"] == "changed" and (header, bodies) in self._frames:
                return False
            self._frames.append((header, bodies))
            self._arrived.notify_all()
        return True

    def take_first(self) -> Frame | None:
        with self._arrived:
            return self._frames.popleft() if self._frames else None

    def take_answer(self, need: int, end: float, serve: Callable[[dict[str, Any], list[Body]], None]) -> Frame | None:
        """The next frame that answers a request; None when there is none in time. After an interrupt the frame is either served in full
        or still here."""
        while True:
            with self._shield.held():
                with self._arrived:
                    frame = self._arrived.wait_for(lambda: self._remove(need), _LOOK_EVERY)
                if frame is not None:
                    serve(*frame)
            if frame is not None or time.monotonic() > end:
                return frame

    def _remove(self, need: int) -> Frame | None:
        frame = next((frame for frame in self._frames if frame[0].get("need") == need), None)
        if frame is not None:
            self._frames.remove(frame)
        return frame
