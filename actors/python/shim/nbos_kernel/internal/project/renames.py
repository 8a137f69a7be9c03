"""The paths by which stored objects open their files again, after folders were renamed.

The gateway numbers the renames of a kernel's folder. A stored path follows those that came after it was stored. An old name may be in
use again, so a path below one begins with "/." once for each rename that it must not follow. Every release can open such a path.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress

# `KernelSpec::RENAMES` in `actors/protocol/src/released/spec.rs`.
VARIABLE = "NBOS_RENAMES"


def to_store(path: str) -> str:
    """The stored form of a file's present absolute path."""
    renames = _renames()
    return "/." * renames[-1][0] + path if any(_is_in(path, old) for _, old, _ in renames) else path


def to_open(path: str) -> str:
    """The present path of a stored one."""
    known = 0
    while isinstance(path, str) and path.startswith("/./"):
        path, known = path[2:], known + 1
    return _follow(path, known)


def present(path: str) -> str:
    """The present path of a file that a living object has opened by this absolute path, at an unknown time."""
    paths = [path, *(_follow(path, number - 1) for number, old, _ in reversed(_renames()) if _is_in(path, old))]
    if len(paths) == 1:
        return path
    opened = set()
    for descriptor in os.listdir("/proc/self/fd"):
        with suppress(OSError):
            opened.add(os.readlink(f"/proc/self/fd/{descriptor}"))
    return max(paths, key=lambda it: (os.path.realpath(it) in opened, os.path.exists(it), os.path.isdir(os.path.dirname(it))))


def _follow(path: str, known: int) -> str:
    for number, old, new in _renames():
        if number > known and _is_in(path, old):
            path, known = new + path[len(old) :], number
    return path


def _is_in(path: str, folder: str) -> bool:
    return isinstance(path, str) and (path + os.sep).startswith(folder + os.sep)


def _renames() -> list[tuple[int, str, str]]:
    try:
        return [(int(number), str(old), str(new)) for number, old, new in json.loads(os.environ.get(VARIABLE, "[]"))]
    except (TypeError, ValueError):
        return []  # the notebook can write the variable
