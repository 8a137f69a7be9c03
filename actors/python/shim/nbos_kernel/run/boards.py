"""TensorBoard notes each of its servers in a file, and ``%tensorboard`` uses a noted server without asking whether it lives.

A server that was killed with its kernel leaves its note. The magic would then show an empty frame after every restart.
"""

from __future__ import annotations

import tempfile
from contextlib import suppress
from pathlib import Path


def forget_ended() -> None:
    with suppress(OSError):
        for note in Path(tempfile.gettempdir(), ".tensorboard-info").glob("pid-*.info"):
            if not _lives(note.stem.removeprefix("pid-")):
                with suppress(OSError):  # it may be another account's
                    note.unlink()


def _lives(pid: str) -> bool:
    """The number may have gone to another program."""
    try:
        return b"tensorboard" in Path("/proc", pid, "cmdline").read_bytes()
    except OSError:
        return False
