"""What a front end has told the debugger, and the directory after which the files of cells are named.

A breakpoint names the file of its cell, and so does each function that the cell has made. ipykernel names these files after its
process. Here all processes of a session use the directory of the first, so that old breakpoints fit new cells and the other way round.
"""

from __future__ import annotations

import os
import tempfile
from typing import Any

from nbos_kernel.settings.setting import Setting

# The arguments of requests, by command and file, in the order in which another debugger has to get them.
Requests = dict[tuple[str, str], dict[str, Any]]


class Debugging(Setting):
    key = "@debugger"

    def __init__(self) -> None:
        # The control thread replaces it as a whole, so that a capture never reads half a change.
        self.requests: Requests = {}
        self._directory: str | None = None
        self._usable: str | None = None

    def directory(self) -> str:
        """In place of ipykernel's ``get_tmp_directory``."""
        if self._usable is None:
            own = os.path.join(tempfile.gettempdir(), f"ipykernel_{os.getpid()}")
            self._directory = self._directory or own
            self._usable = self._directory if _is_usable(self._directory) else own
        return self._usable

    def read(self) -> Any:
        return None if self._directory is None else (self._directory, self.requests)

    def write(self, value: Any) -> None:
        self._directory, self.requests = value
        self._usable = None


def _is_usable(directory: str) -> bool:
    """Whether this account has the directory on this host, or can make it."""
    try:
        return os.lstat(directory).st_uid == os.geteuid()
    except OSError:
        return os.access(os.path.dirname(directory), os.W_OK)


DEBUGGING = Debugging()
