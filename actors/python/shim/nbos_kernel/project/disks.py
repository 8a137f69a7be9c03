"""Which files does only this host have?

Where hosts have disks of their own, the files of the project's directory are on each of them. So are those on a network file system,
and, as far as can be told, what the operator has installed. What the session's account has put anywhere else is on this host only.
"""

from __future__ import annotations

import functools
import os
import re
import stat
import sys
from collections.abc import Callable
from typing import Any

_NETWORK = ("nfs", "cifs", "smb", "lustre", "ceph", "gpfs", "beegfs", "wekafs", "glusterfs", "afs", "panfs", "9p", "virtiofs", "fuse.")
_SYSTEM = ("/usr/", "/etc/", "/lib/", "/lib64/", "/opt/", "/proc/", "/sys/", "/dev/")
_LONGEST_PATH = 4096


class Disks:
    def __init__(self) -> None:
        # Tells whether the project takes the file at this real path to other hosts. None while all hosts are one machine.
        self.carries: Callable[[str], bool] | None = None

    def why_it_stays(self, name: Any) -> str | None:
        """Why an object that needs the file of this name cannot go to another host; None if it can, or if that is no file's name."""
        if self.carries is None or not isinstance(name, (str, os.PathLike)):
            return None
        try:
            text = os.fsdecode(name)
            if len(text) > _LONGEST_PATH or os.sep not in text:
                return None
            path = os.path.realpath(text)
            found = os.stat(path)
        except (OSError, ValueError):
            return None
        if not stat.S_ISREG(found.st_mode) or found.st_uid != os.geteuid() or self.carries(path) or _is_installed(path):
            return None
        return None if _is_shared(found.st_dev) else f"it needs a file outside the project, which only this host has: {path}"


# One a process: kinds ask it while they are pickled.
DISKS = Disks()


def _is_installed(path: str) -> bool:
    return path.startswith((*_SYSTEM, sys.prefix + os.sep, sys.base_prefix + os.sep)) or f"{os.sep}site-packages{os.sep}" in path


@functools.lru_cache(maxsize=64)
def _is_shared(device: int) -> bool:
    try:
        with open("/proc/self/mountinfo", errors="replace") as mounts:
            return is_network(device, mounts.read())
    except OSError:
        return False


def is_network(device: int, mounts: str) -> bool:
    """Whether this table of mounts, in the form of ``/proc/self/mountinfo``, has a network file system for the device."""
    found = re.search(rf"^\d+ \d+ {os.major(device)}:{os.minor(device)} .*? - (\S+)", mounts, re.MULTILINE)
    return found is not None and found[1].startswith(_NETWORK) and found[1] != "fuse.fuse-overlayfs"
