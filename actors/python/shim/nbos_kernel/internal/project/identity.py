"""A file's identity, which a rename keeps and which another file of its name does not have.

No function opens a file, because closing it would release SQLite's locks on it.
"""

from __future__ import annotations

import ctypes
import functools
import mmap
import os
import weakref
from collections import deque
from collections.abc import MutableMapping
from contextlib import suppress
from typing import Any, NamedTuple

from nbos_kernel.internal.project import renames

_AT_FDCWD, _AT_HANDLE_FID, _AT_SYMLINK_FOLLOW = -100, 0x200, 0x400
_HANDLE_BYTES = 128
# A search for a renamed file reads so many entries of folders, which takes about 0.1 s.
_MOST_SEARCHED = 100_000
_MOST_OWNERS = 100_000

Inode = tuple[int, int]


class Identity(NamedTuple):
    disk: int
    inode: int
    # The file system gives the inode of a deleted file to the next one, but not its handle. Some file systems have no handles.
    handle: bytes


def identity(path: str) -> Identity | None:
    try:
        return Identity(os.statvfs(path).f_fsid, os.stat(path).st_ino, _handle(path))
    except OSError:
        return None


@functools.cache
def _libc() -> Any:
    return ctypes.CDLL(None)


def _handle(path: str) -> bytes:
    ask = getattr(_libc(), "name_to_handle_at", None)
    for flags in (_AT_SYMLINK_FOLLOW, _AT_SYMLINK_FOLLOW | _AT_HANDLE_FID):
        handle = (ctypes.c_uint32 * (2 + _HANDLE_BYTES // 4))(_HANDLE_BYTES)
        if ask is not None and ask(_AT_FDCWD, os.fsencode(path), handle, ctypes.byref(ctypes.c_int()), flags) == 0:
            return bytes(handle)[8 : 8 + handle[0]]
    return b""


def search(wanted: Identity, folders: list[str]) -> str | None:
    """The file's path below these folders. A file in a hidden folder, like the trash, counts as deleted."""
    queue = deque(it for it in folders if (found := identity(it)) and found.disk == wanted.disk)
    left = _MOST_SEARCHED
    while queue:
        with suppress(OSError), os.scandir(queue.popleft()) as entries:
            for entry in entries:
                if (left := left - 1) < 0:
                    return None
                if entry.inode() == wanted.inode and identity(entry.path) == wanted:
                    return entry.path
                if entry.is_dir(follow_symlinks=False) and not entry.name.startswith(".") and entry.path not in folders:
                    queue.append(entry.path)
    return None


def inode(file: str | int) -> Inode | None:
    try:
        found = os.stat(file)
    except OSError:
        return None
    return found.st_dev, found.st_ino


def is_locked(descriptor: int) -> bool:
    """Whether this process holds a lock through the descriptor. A copy could neither have that lock nor release it."""
    try:
        with open(f"/proc/self/fdinfo/{descriptor}", "rb", buffering=0) as facts:
            return b"\nlock:" in facts.read()
    except OSError:
        return False


class Descriptors:
    """The open files of this process."""

    def __init__(self) -> None:
        self._numbers: dict[Inode | None, int] = {}
        self._mappings: MutableMapping[Any, Inode] = weakref.WeakKeyDictionary()
        # A connection has no weak references, and may have several files.
        self._connections: MutableMapping[Any, Inode] = {}

    def all(self) -> dict[Inode | None, int]:
        self._numbers = {inode(number): number for number in map(int, os.listdir("/proc/self/fd"))}
        self._numbers.pop(None, None)
        return self._numbers

    def note(self, mapping: object, path: str) -> None:
        """A file was just mapped. Its array is about to get its old name, which may be another file's."""
        if (file := inode(path)) is not None:
            self._mappings[mapping] = file

    def path_of(self, owner: object, name: str) -> str | None:
        """The present path of the file that an object has opened by this absolute name, for objects that hide their descriptors.
        None if the file is deleted, or has lost that name before the object was first seen."""
        known, key = (self._mappings, owner) if isinstance(owner, mmap.mmap) else (self._connections, (id(owner), name))
        path = renames.present(name)
        for file in (known.get(key), inode(path)):
            if file is not None and (number := self._number(file)) is not None:
                if len(known) >= _MOST_OWNERS:
                    del known[next(iter(known))]
                known[key] = file
                return next((it for it in (path, os.readlink(f"/proc/self/fd/{number}")) if inode(it) == file), None)
        return None

    def _number(self, file: Inode) -> int | None:
        number = self._numbers.get(file)
        return number if number is not None and inode(number) == file else self.all().get(file)


DESCRIPTORS = Descriptors()
