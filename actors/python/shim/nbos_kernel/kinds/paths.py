"""Where an open file is on the disk."""

from __future__ import annotations

import os
from typing import Any


def path_of(file: Any, name: Any) -> str | None:
    """Where the file is; the name it was opened by may be relative to another directory than the current one."""
    if not isinstance(name, (str, bytes)):
        return None
    try:
        here = os.fstat(file.fileno())
        for path in (os.path.abspath(os.fsdecode(name)), os.path.realpath(f"/proc/self/fd/{file.fileno()}")):
            if os.path.isfile(path) and os.path.samestat(here, os.stat(path)):
                return path
    except OSError:
        pass
    return None  # removed, or replaced by another file of its name
