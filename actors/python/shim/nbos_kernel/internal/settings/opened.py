"""The files that stored objects have open. Such an object gets its own file again, or its user is told.

A pickle has only the path. The file's identity, size and time travel beside it, so that a write to a database does not make every
standby connect again. The identity holds on one disk. On another disk, a file with the same size and time counts as a copy.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from typing import Any, NamedTuple

from nbos_kernel.internal.project import renames
from nbos_kernel.internal.project.identity import DESCRIPTORS, Identity, Inode, identity, inode, search
from nbos_kernel.project.disks import DISKS
from nbos_kernel.settings.places import Scope
from nbos_kernel.settings.setting import Setting

_SECOND = 10**9
_MOST_NAMED = 5


class _Stored(NamedTuple):
    identity: Identity
    # The size and the time of modification. An object that only appends has none, because the content cannot mislead it.
    version: tuple[int, int] | None
    since: int

    def differs(self, path: str) -> bool:
        """Whether the file at this path may have another content."""
        try:
            found = os.stat(path)
        except OSError:
            return True
        if self.version is None:
            return False
        size, modified = self.version
        # Some file systems round the times of copies.
        is_as_old = abs(found.st_mtime_ns - modified) <= (1000 if found.st_mtime_ns % _SECOND else 2 * _SECOND)
        # A data set that was put on each host beforehand has a time of its own there.
        return found.st_size != size or not (is_as_old or found.st_ctime_ns < self.since - _SECOND)


class _Held(NamedTuple):
    path: str
    identity: Identity | None
    inode: Inode | None


class Opened(Setting):
    # `OPENED` in `actors/kernel/src/state/history/difference.rs`.
    key = "@opened"

    def __init__(self) -> None:
        # A node of an earlier release would run cells without keeping this record true.
        self.is_understood = False
        self.root = ""
        # The keys of these three are the paths as pickles have them.
        self._stored: dict[str, _Stored] = {}
        self._held: dict[str, _Held] = {}
        self._unchecked: dict[str, _Stored] = {}
        self._is_used = self._has_changed = False

    def moved(self) -> None:
        self.root = os.getcwd()

    def to_store(self, path: str, only_appends: bool = False) -> str:
        """The stored form of the present path of an object's file."""
        key = renames.to_store(path)
        with suppress(OSError):
            found, before = os.stat(path), self._stored.get(key)
            if self.is_understood and (own := self._hold(key, path)) is not None:
                is_read = not only_appends or (before is not None and before.version is not None)
                version = (found.st_size, found.st_mtime_ns) if is_read else None
                if before is None or before[:2] != (own, version):
                    self._stored[key] = _Stored(own, version, time.time_ns())
                    self._is_used = self._has_changed = True
        return key

    def to_open(self, key: str) -> str:
        """The present path of a stored one. Raises `OSError` if another file has certainly taken the place of the object's."""
        path, stored = renames.to_open(key), self._stored.get(key)
        if stored is None:
            return path
        there, is_one_machine = identity(path), DISKS.carries is None
        if there != stored.identity and (is_one_machine or stored.differs(path)):
            renamed = search(stored.identity, list(dict.fromkeys([os.path.dirname(path), self.root or os.getcwd()])))
            if renamed is not None and not stored.identity.handle and (stored.version is None or stored.differs(renamed)):
                renamed = None  # a new file may have got the inode
            is_same_disk = is_one_machine and there is not None and there.disk == stored.identity.disk
            if renamed is None and is_same_disk and stored.version and os.path.getsize(path) != stored.version[0]:
                raise OSError("another file has taken its name")
            path = renamed or path
        self._hold(key, path)
        self._unchecked[key] = stored
        return path

    def _hold(self, key: str, path: str) -> Identity | None:
        self._held[key] = _Held(path, identity(path), inode(path))
        return self._held[key].identity

    def doubts(self) -> list[str]:
        """The notices for the cell that is about to run. A standby cannot check earlier, because its files go on changing."""
        unchecked, self._unchecked = self._unchecked, {}
        still_open, paths = DESCRIPTORS.all() if unchecked else {}, []
        for key, stored in unchecked.items():
            if (held := self._held.get(key)) is not None and held.inode in still_open:
                is_own = held.identity == stored.identity and bool(stored.identity.handle)
                if not is_own and stored.differs(f"/proc/self/fd/{still_open[held.inode]}"):
                    paths.append(repr(held.path))
        named = ", ".join(paths[:_MOST_NAMED]) + (f" and {len(paths) - _MOST_NAMED} more" if len(paths) > _MOST_NAMED else "")
        return [f"NB0939: a variable has a file open that was changed or replaced since the variable was stored: {named}"] if paths else []

    def unchanged(self, scope: Scope) -> bool:
        return not self._has_changed

    def read(self) -> Any:
        if self._has_changed:
            self._has_changed, still_open = False, DESCRIPTORS.all()
            for key in [key for key, held in self._held.items() if held.inode not in still_open]:
                del self._held[key]
                self._stored.pop(key, None)
        return {key: (tuple(it.identity), it.version, it.since) for key, it in self._stored.items()} if self._is_used else None

    def write(self, value: Any) -> None:
        self._stored = {key: _Stored(Identity(*own), version, since) for key, (own, version, since) in value.items()}
        self._held = {key: held for key, held in self._held.items() if key in value}
        self._unchecked, self._is_used, self._has_changed = dict(self._stored), True, False
        self.is_understood = True

    def forget(self) -> None:
        """A checkout leads to a state without this record."""
        self.write({})
        self._is_used = False


# The process has one, because kinds ask it while they are pickled and loaded.
OPENED = Opened()
