"""Linux's inotify tells which files have changed, so that a cell beside thousands of files need not look at each."""

from __future__ import annotations

import ctypes
import errno
import os
import struct

from nbos_kernel.project.tree import SIGNS, is_left_out

# inotify(7): what is written, created, deleted, renamed or given another mode. Not what is only read.
_MODIFY, _ATTRIB, _MOVED, _CREATE, _DELETE, _ONLYDIR = 0x2, 0x4, 0xC0, 0x100, 0x200, 0x01000000
_OVERFLOW, _IGNORED, _ISDIR = 0x4000, 0x8000, 0x40000000
_HEADER = struct.Struct("iIII")
_BUFFER = 1 << 20


class Watch:
    """Raises OSError when the user has too many of them."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._descriptor = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._descriptor < 0:
            raise OSError(ctypes.get_errno(), "inotify_init1")
        self._inode = os.fstat(self._descriptor).st_ino
        self._folders: dict[int, str] = {}

    def add(self, opened: int, folder: str) -> None:
        """Watch a directory, which is open; one that is watched already is only named anew."""
        mask = _MODIFY | _ATTRIB | _MOVED | _CREATE | _DELETE | _ONLYDIR
        number = self._libc.inotify_add_watch(self._descriptor, b"/proc/self/fd/%d" % opened, mask)
        if number < 0:
            raise OSError(ctypes.get_errno(), "inotify_add_watch")
        self._folders[number] = folder

    def changed(self) -> set[str] | None:
        """The files that have changed since this was last asked; None when it may be any, or a directory."""
        if os.fstat(self._descriptor).st_ino != self._inode:
            raise OSError(errno.EBADF, "the notebook has closed the descriptor that tells of changes")
        paths: set[str] = set()
        everything = False
        while True:
            try:
                events = os.read(self._descriptor, _BUFFER)
            except BlockingIOError:
                return None if everything else paths
            at = 0
            while at < len(events):
                number, mask, _, length = _HEADER.unpack_from(events, at)
                at += _HEADER.size + length
                name = os.fsdecode(events[at - length : at].rstrip(b"\0"))
                folder = self._folders.get(number)
                if mask & (_OVERFLOW | _IGNORED | _ISDIR) or folder is None or name in SIGNS:
                    everything = True
                elif name and not is_left_out(name):
                    paths.add(f"{folder}/{name}" if folder else name)

    def close(self) -> None:
        os.close(self._descriptor)
