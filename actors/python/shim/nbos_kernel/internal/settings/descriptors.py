"""File descriptors that variables hold as bare numbers, as after `tempfile.mkstemp` or `os.open`.

Another process opens the file under the same number, or tells the first cell that names the variable. A number counts if one cell has
computed it for a variable and has opened such a descriptor. That can be chance, so no variable is changed or pinned for it.
"""

from __future__ import annotations

import dis
import fcntl
import os
from collections.abc import Iterable, Iterator, Set
from contextlib import suppress
from types import CodeType
from typing import Any, Literal, NamedTuple

from nbos_kernel.internal.project import renames
from nbos_kernel.internal.project.identity import Inode, inode, is_locked
from nbos_kernel.settings.setting import Setting

# A longer container is data.
_LONGEST = 8


class _Descriptor(NamedTuple):
    number: int
    variables: list[str]
    # The process in which it last worked.
    process: bytes
    # The position has changed in a copy, to which only the number leads. So no object owns the original.
    is_bare: bool = False
    # The path is empty for what cannot be opened again, such as a pipe.
    path: str = ""
    flags: int = 0
    position: int = 0
    size: int = 0


class _Own(NamedTuple):
    number: int
    inode: Inode | None
    # A stand-in refuses reads and writes, and keeps other files off the number.
    role: Literal["original", "copy", "stand-in"]


class BareDescriptors(Setting):
    key = "@descriptors"

    def __init__(self, namespace: dict[str, Any]) -> None:
        self._namespace, self._process = namespace, os.urandom(8)
        # The keys of these two are random. An entry leaves the record only when a process closes its descriptor.
        self._record: dict[bytes, _Descriptor] | None = None
        self._own: dict[bytes, _Own] = {}
        self._before: set[int] | None = None
        self._has_arrived = False

    def prepare(self, names: Set[str]) -> Iterator[str]:
        """Code with these names is about to call libraries. Gives its notices."""
        record, has_arrived, self._has_arrived = self._record or {}, self._has_arrived, False
        if has_arrived:
            self._forget_closed()
        for key, it in record.items():
            if has_arrived and key in self._own and it.process != self._process:
                with suppress(OSError):
                    self._open(key, it)
            if not self._works(key) and (named := self._holders(it.number, names & set(it.variables))):
                record[key] = it._replace(variables=[])
                yield f"NB0421: the session is in another Python process now, without the file descriptor in '{named[0]}'; open it again"
        self._before = _numbers() if self._before is None else self._before

    def _open(self, key: bytes, it: _Descriptor) -> None:
        own, path = self._own[key], renames.to_open(it.path)
        is_open = self._works(key) and inode(path) == own.inode
        if own.role == "original" and not it.is_bare:
            if not is_open:
                del self._own[key]
            return
        if not is_open:
            self._own[key] = _Own(it.number, _replace(it.number, os.devnull, os.O_PATH), "stand-in")
            # An old position would overwrite newer data.
            if os.path.isfile(path) and os.path.getsize(path) != it.size:
                return
            self._own[key] = _Own(it.number, _replace(it.number, path, it.flags), "copy")
        os.lseek(it.number, it.position, os.SEEK_SET)

    def update(self, codes: Iterable[CodeType]) -> None:
        """The cell with these statements has ended."""
        before, self._before = self._before, None
        if not before:
            return
        record = dict(self._record or {})
        before -= {record.pop(key).number for key in self._forget_closed()}
        if new := _numbers() - before:
            steps = [it for code in codes for it in dis.get_instructions(code)]
            assigned = {it.argval for it in steps if it.opname in ("STORE_NAME", "STORE_GLOBAL")}
            written = {number for it in steps if it.opname.startswith("LOAD_") for number in _integers(it.argval)}
            for number in new - written:
                if variables := self._holders(number, assigned):
                    key = os.urandom(8)
                    record[key], self._own[key] = _Descriptor(number, variables, self._process), _Own(number, inode(number), "original")
        if record or self._record:
            self._record = {key: _as_now(it, self._own[key], self._process) if self._works(key) else it for key, it in record.items()}

    def _works(self, key: bytes) -> bool:
        return key in self._own and self._own[key].role != "stand-in"

    def _forget_closed(self) -> list[bytes]:
        return [key for key, own in list(self._own.items()) if inode(own.number) != own.inode and self._own.pop(key)]

    def _holders(self, number: int, names: Iterable[str]) -> list[str]:
        return sorted(name for name in names if number in _integers(self._namespace.get(name)))

    def read(self) -> Any:
        return None if self._record is None else {key: tuple(it) for key, it in self._record.items()}

    def write(self, value: Any) -> None:
        """The files are opened only for a cell, because a standby's files go on changing."""
        self._record, self._has_arrived = {key: _Descriptor(*it) for key, it in value.items()}, True
        self._forget_closed()
        for key in self._own.keys() - value:
            os.close(self._own.pop(key).number)
        for key, it in reversed(self._record.items()):
            with suppress(OSError):
                if _take(it.number):
                    self._own[key] = _Own(it.number, inode(it.number), "stand-in")


def _as_now(it: _Descriptor, own: _Own, process: bytes) -> _Descriptor:
    with suppress(OSError):
        path, position = os.readlink(f"/proc/self/fd/{it.number}"), os.lseek(it.number, 0, os.SEEK_CUR)
        is_file = os.path.isfile(path) or os.path.isdir(path) or path == os.devnull
        # Descriptors from `dup` share one position, which copies would not.
        may_share = own.role == "original" and os.path.isfile(path) and own.inode in map(inode, _numbers() - {it.number})
        if is_file and not may_share and inode(path) == own.inode and not is_locked(it.number):
            is_bare, flags = it.is_bare or (own.role == "copy" and position != it.position), fcntl.fcntl(it.number, fcntl.F_GETFL)
            return _Descriptor(it.number, it.variables, process, is_bare, renames.to_store(path), flags, position, os.path.getsize(path))
    return _Descriptor(it.number, it.variables, process, it.is_bare)


def _take(number: int) -> bool:
    """Puts a stand-in on the number if that is free. `dup2` could close a descriptor that a thread has just opened."""
    taken = first = os.open(os.devnull, os.O_PATH)
    if first != number:
        try:
            taken = fcntl.fcntl(first, fcntl.F_DUPFD_CLOEXEC, number)
        finally:
            os.close(first)
    if taken != number:
        os.close(taken)
    return taken == number


def _replace(number: int, path: str, flags: int) -> Inode | None:
    os.dup2(opened := os.open(path, flags), number, inheritable=False)
    os.close(opened)
    return inode(number)


def _integers(value: Any, depth: int = 2) -> Iterator[int]:
    cls = type(value)
    if cls is int:
        yield value
    elif depth and (cls is tuple or cls is list or cls is dict) and len(value) <= _LONGEST:
        for item in list(value.values() if cls is dict else value):
            yield from _integers(item, depth - 1)


def _numbers() -> set[int]:
    try:
        # The listing has a descriptor of its own, with the lowest free number.
        os.close(free := os.open(os.devnull, os.O_PATH))
        return set(map(int, os.listdir("/proc/self/fd"))) - {free}
    except OSError:
        return set()
