"""Which moments of a request an interrupt may cut.

SIGINT belongs to user code. If it were raised while a delta is captured, sent or applied, the
notebook and its replicas would part ways; so outside user code the signal is only noted, as
ipykernel ignores it between cells.

`threading.Event` and `threading.Condition` take their locks in Python code, and an interrupt there leaves the lock taken for ever.
The main thread uses them only while it is shielded.
"""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Iterator
from types import FrameType
from typing import Any

from nbos_kernel.compat.stdlib import set_signal_handler


class Shield:
    """Sets the handler of SIGINT. Only the main thread arms it: Python delivers signals there."""

    def __init__(self) -> None:
        # A signal came outside of user code since the request began, or since its code ended.
        self.interrupted = False

    def install(self, armed: bool = False) -> object:
        """Begin a request; returns the handler that was there."""
        self.interrupted = False
        return self.exchange(signal.default_int_handler if armed else self._note)

    def exchange(self, handler: Any) -> object:
        """Make this the handler and return the one before. `signal` first delivers a signal that has come for the one before, and that
        signal is noted."""
        while True:
            try:
                return set_signal_handler(signal.SIGINT, handler)
            except KeyboardInterrupt:
                self.interrupted = True

    def arm(self) -> None:
        """From here on SIGINT raises KeyboardInterrupt. Python's own handler does it: one written in Python would be the last
        line of the user's traceback."""
        if threading.current_thread() is threading.main_thread():
            self.exchange(signal.default_int_handler)

    def raise_noted(self) -> None:
        """The cell's statements are about to run, and an interrupt that came on the way there is meant for them."""
        if self.interrupted:
            self.interrupted = False
            raise KeyboardInterrupt

    def disarm(self) -> None:
        if threading.current_thread() is threading.main_thread():
            self.exchange(self._note)
            self.interrupted = False

    @contextlib.contextmanager
    def held(self) -> Iterator[None]:
        """A signal that comes meanwhile goes to the previous handler at the end."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        before = self.exchange(self._note)
        try:
            yield
        finally:
            self.exchange(before)
            if self.interrupted:
                self.interrupted = False
                signal.raise_signal(signal.SIGINT)

    def _note(self, signum: int, frame: FrameType | None) -> None:
        self.interrupted = True
