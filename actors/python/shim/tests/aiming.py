"""Runs in a kernel, and interrupts each cell that begins with `# aim` at the first place that has not had an interrupt yet.

Python handles a signal when a function begins and when a native call returns, and a profiler hears of both.
"""

from __future__ import annotations

import os
import re
import signal
import sys
from pathlib import Path
from types import FrameType
from typing import Any

from IPython import get_ipython


def install(notes: str, files: str) -> None:
    """Each place in one of `files` becomes a line of `notes`, which begins with `before` if the cell's code had not begun."""
    kernel = get_ipython().kernel
    tried, begin = set(Path(notes).read_text().splitlines()), kernel._publish_execute_input
    out, is_wanted, phase = os.open(notes, os.O_WRONLY | os.O_APPEND), re.compile(files).search, ""

    def profile(frame: FrameType, event: str, _: Any) -> None:
        nonlocal phase
        if frame.f_globals is kernel.shell.user_ns:
            phase = "after"
        if frame.f_code.co_name == "_send_delta":
            sys.setprofile(None)
        elif event in ("call", "c_return") and is_wanted(frame.f_code.co_filename):
            frames = [it for it in (frame, frame.f_back) if it is not None and it.f_globals is not kernel.shell.user_ns]
            place = " ".join([phase, event, *(f"{os.path.basename(it.f_code.co_filename)}:{it.f_lineno}:{it.f_lasti}" for it in frames)])
            if place not in tried:
                tried.add(place)
                os.write(out, f"{place}\n".encode())
                sys.setprofile(None)
                signal.raise_signal(signal.SIGINT)

    def aim(code: str, *args: Any) -> None:
        nonlocal phase
        begin(code, *args)
        if code.startswith("# aim"):
            phase = "before"
            sys.setprofile(profile)

    kernel._publish_execute_input = aim
