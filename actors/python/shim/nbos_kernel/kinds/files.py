"""Open files. One that is read goes on where it was; one that is written belongs to one process."""

from __future__ import annotations

import codecs
import gc
import io
import os
import pickle
import tempfile
import weakref
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.project import renames
from nbos_kernel.internal.project.identity import is_locked
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.kinds import compressed
from nbos_kernel.kinds.paths import path_of
from nbos_kernel.objects.kind import Found, Kind
from nbos_kernel.objects.pins import absent
from nbos_kernel.objects.rebuild import Context, bare, set_state
from nbos_kernel.project.disks import DISKS
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


_BUFFERED = (io.BufferedReader, io.BufferedWriter, io.BufferedRandom)
_OF_ONE_PROCESS = "a temporary file belongs to one process"
_LARGEST = 64 << 20  # bytes of a text file that is read once more to find out where its reader is
_ONE_READ = 1 << 30  # Linux reads less than two gigabytes in one call
_CARRIED: weakref.WeakSet[Any] = weakref.WeakSet()


def carry(file: io.BufferedReader, most: int) -> None:
    """From now on this file travels with its content, unless it has more bytes. Its copies read from memory."""
    if 0 < _size(file) <= min(most, _ONE_READ):
        _CARRIED.add(file)


class OpenFile(Kind):
    types = (io.TextIOWrapper, io.BufferedReader, io.BufferedWriter, io.BufferedRandom, io.FileIO)
    exact = True

    def reduce(self, pickler: StatePickler, file: Any) -> Any:
        known = pickler.singleton(file)
        if known is not None:
            return known
        under = _raw(file)
        if isinstance(file, io.TextIOWrapper) and not isinstance(under, _BUFFERED):
            return _over(pickler, file, under)
        if isinstance(file, _BUFFERED) and isinstance(getattr(file, "raw", None), io.BytesIO) and not file.closed:
            return _buffered(file)
        name, mode = getattr(file, "name", None), getattr(file, "mode", "r")
        if file.closed:  # the pipe of a process has no mode
            return closed, (type(file), name if isinstance(name, (str, bytes, int)) else "", getattr(file, "mode", None), *_codec(file))
        if file in _CARRIED:
            return carried, (pickle.PickleBuffer(os.pread(file.fileno(), _size(file), 0)), name, file.tell())
        path = path_of(file, name)
        if path is None:
            return pickler.pin(file, "it is not a regular file")
        if (why := DISKS.why_it_stays(path)) is not None:
            return pickler.pin(file, why)
        if is_locked(file.fileno()):
            return pickler.pin(file, "this process holds a lock on it")
        options: dict[str, Any] = {}
        try:
            if isinstance(file, io.TextIOWrapper):
                position = _told(file, lambda: open(path, encoding=file.encoding, errors=file.errors, newline=_newline(file)))  # noqa: SIM115
                options = {
                    "encoding": file.encoding,
                    "errors": file.errors,
                    "newline": _newline(file),
                    "line_buffering": file.line_buffering,
                    "write_through": file.write_through,
                }
            else:
                position = file.tell()
            if set(mode) & set("wax+"):
                file.flush()
        except (OSError, ValueError) as error:
            return pickler.pin(file, str(error))
        attributes = {name: value for name, value in file.__dict__.items() if name != "mode"}
        made = (
            pickler.name,
            type(file),
            OPENED.to_store(path, only_appends="a" in mode and "+" not in mode),
            name,
            mode,
            position,
            options,
        )
        return opened, made, attributes or None, None, None, set_state

    def state(self, file: Any, digest: Callable[[Any], bytes]) -> Any:
        if type(file) is not io.BufferedReader or file not in _CARRIED or file.closed:
            return None
        facts = os.fstat(file.fileno())
        return file.name, file.tell(), facts.st_ino, facts.st_size, facts.st_mtime_ns

    def digest(self, file: Any) -> Found:
        position = None if file.closed else file.tell()
        return f"file {getattr(file, 'name', None)} {getattr(file, 'mode', None)} {file.closed} {position}", []


class MemoryFile(Kind):
    types = (io.StringIO, io.BytesIO)
    exact = True

    def reduce(self, pickler: StatePickler, file: Any) -> Any:
        return (closed_in_memory, (type(file),)) if file.closed else pickler.ordinary(file)

    def digest(self, file: Any) -> Found:
        name = type(file).__name__
        return (f"{name} closed", []) if file.closed else (f"{name} {file.tell()}", [("<content>", file.getvalue())])


class TemporaryFile(Kind):
    types = ("tempfile._TemporaryFileWrapper",)

    def stays(self, file: Any) -> str | None:
        """With ``delete_on_close=False``, a closed one still has its file to delete."""
        return _OF_ONE_PROCESS if _deletes(file) and not getattr(file._closer, "cleanup_called", file.file.closed) else None

    def reduce(self, pickler: StatePickler, file: Any) -> Any:
        return bare, (type(file),), (file.file, file.name, _deletes(file)), None, None, set_temporary

    def digest(self, file: Any) -> Found:
        """It keeps what it was asked for."""
        return f"temporary file {file.name} {_deletes(file)}", [(".file", file.file)]


def _deletes(temporary: Any) -> bool:
    """Since Python 3.12, only the closer of an original knows."""
    return bool(vars(temporary).get("delete", temporary._closer.delete))


class SpooledFile(Kind):
    types = (tempfile.SpooledTemporaryFile,)

    def stays(self, file: Any) -> str | None:
        return _OF_ONE_PROCESS if file._rolled and not file.closed else None

    def reduce(self, pickler: StatePickler, file: Any) -> Any:
        return bare, (type(file),), vars(file), None, None, set_state


class Coded(Kind):
    types = (codecs.StreamReader, codecs.StreamWriter, codecs.StreamReaderWriter, codecs.StreamRecoder)

    def reduce(self, pickler: StatePickler, stream: Any) -> Any:
        return bare, (type(stream),), vars(stream), None, None, set_state


class TemporaryDirectory(Kind):
    types = (tempfile.TemporaryDirectory,)
    exact = True

    def reduce(self, pickler: StatePickler, directory: Any) -> Any:
        """Its name and no finalizer: only the process that made the directory removes it by itself."""
        return temporary_directory, (directory.name, {k: v for k, v in vars(directory).items() if k not in ("_finalizer", "name")})


class File(Kind):
    types = (io.IOBase,)

    def children(self, file: Any) -> Iterable[Any]:
        attributes = getattr(file, "__dict__", None) or {}
        _settle(file)
        under = _raw(file) if isinstance(file, io.TextIOWrapper) else file.raw if isinstance(file, _BUFFERED) else None
        return (*attributes.values(), *((under,) if under is not None and not isinstance(under, (*_BUFFERED, io.FileIO)) else ()))


def _settle(file: Any) -> None:
    """What was written to memory and is still underway arrives, before anything that shares the memory is pickled."""
    under = _raw(file) if isinstance(file, io.TextIOWrapper) else getattr(file, "raw", None)
    if isinstance(under, io.BytesIO) and under is not file and not file.closed and not isinstance(file, io.BufferedReader):
        file.flush()


def _raw(file: Any) -> Any:
    if not isinstance(file, io.TextIOWrapper):
        return file
    try:
        return file.buffer
    except ValueError:
        return None  # detached


def _told(file: io.TextIOWrapper, again: Callable[[], io.TextIOWrapper]) -> int:
    """Its position. While it is iterated it does not tell: what it has still to give tells it. `again`: the same content
    from its start."""
    try:
        position = file.tell()
    except OSError:
        if _size(file) > _LARGEST:
            raise
        rest = file.read()
        file.seek(0)  # newer Pythons still have the decoded text, which would mislead `_newline`
        with again() as other:
            whole = len(other.read())
            other.seek(0)
            other.read(whole - len(rest))
            position = other.tell()
    file.seek(position)  # and forgets what it has read ahead
    return position


def _size(file: Any) -> int:
    try:
        return os.fstat(file.fileno()).st_size
    except OSError:
        return 0  # in memory


def _newline(file: io.TextIOWrapper) -> str | None:
    """What ``open`` was told of the ends of lines; only the collector is told. Right after `_told` did: what was read ahead
    is a string, too."""
    texts = [it for it in gc.get_referents(file) if type(it) is str]
    return texts[1] if len(texts) == 3 and texts[1] in ("", "\n", "\r", "\r\n") else None


def _over(pickler: StatePickler, file: Any, under: Any) -> Any:
    """Over memory, or over a compressed file."""
    if under is None:
        return pickler.pin(file, "what it wrote to is gone")
    if file.closed:
        return closed, (type(file), vars(under).get("name", "") if compressed.is_one(under) else "", None, *_codec(file))
    in_memory = isinstance(under, io.BytesIO)
    if not in_memory and not (compressed.is_one(under) and under.readable() and compressed.path_of(under) is not None):
        return pickler.pin(file, "what it reads or writes is not a regular file")

    def again() -> Any:
        return io.BytesIO(under.getvalue()) if in_memory else compressed.again(under)

    position = _told(file, lambda: io.TextIOWrapper(again(), file.encoding, file.errors, newline=_newline(file)))
    file.flush()
    return over_memory, (under, file.encoding, file.errors, file.line_buffering, position, _newline(file), file.write_through)


def _codec(file: Any) -> tuple[str | None, ...]:
    return (file.encoding, file.errors) if type(file) is io.TextIOWrapper and not Context.has_older_nodes else ()


def _buffered(file: Any) -> Any:
    """Over memory. Where the memory stands tells how far it was read ahead."""
    size = max(1, file.__sizeof__() - type(file).__basicsize__)
    under = file.raw
    if not isinstance(file, io.BufferedReader):
        file.flush()
    position = file.tell()
    ahead = under.tell() - position if isinstance(file, io.BufferedReader) else 0
    # The buffer began where it was filled from, or at the position when it holds the end.
    start = position if under.tell() >= len(under.getbuffer()) else max(0, under.tell() - size)
    return buffered, (type(file), under, size, position, start if ahead > 0 else None), file.__dict__ or None, None, None, set_state


# What payloads call.


@stored("files.opened")
def opened(variable: str, cls: type, path: str, name: str, mode: str, position: int, options: dict[str, Any]) -> Any:
    """A file at its position; never truncated, whatever its mode was when it was opened first."""
    if Context.unopened is not None and "a" not in mode and set(mode) & set("wx+"):
        why = f"{renames.to_open(path)} was open for writing, and its old position would overwrite newer data; open it again"
        Context.unopened.append(why)
        return absent(variable, "file", why)
    flags = os.O_RDWR if "+" in mode else os.O_RDONLY if "r" in mode else os.O_WRONLY
    try:
        descriptor = os.open(OPENED.to_open(path), flags | (os.O_APPEND if "a" in mode else 0) | getattr(os, "O_CLOEXEC", 0))
    except OSError as error:
        return absent(variable, "file", f"{renames.to_open(path)}: {error}")
    plain = ("a" if "a" in mode else "r" if "r" in mode else "w") + ("+" if "+" in mode else "")
    raw = io.FileIO(descriptor, plain)
    raw.name = name
    made: Any = raw
    if cls is not io.FileIO:
        made = io.BufferedRandom(raw) if "+" in mode else io.BufferedReader(raw) if "r" in mode else io.BufferedWriter(raw)
    if cls is io.TextIOWrapper:
        made = io.TextIOWrapper(made, **options)
        made.mode = mode
    made.seek(position)
    return made


@stored("files.carried")
def carried(content: Any, name: str | bytes, position: int) -> Any:
    under = io.BytesIO(content)
    vars(under).update(name=name, mode="rb")
    return buffered(io.BufferedReader, under, io.DEFAULT_BUFFER_SIZE, position, None)


@stored("files.closed_in_memory")
def closed_in_memory(cls: type) -> Any:
    made = cls()
    made.close()
    return made


@stored("files.closed")
def closed(cls: type, name: Any, given: str | None, encoding: str | None = None, errors: str | None = None) -> Any:
    """A closed file object; its name, mode and encoding are all that is left of it."""
    mode = given or "r"
    raw = io.FileIO(os.open(os.devnull, os.O_RDWR), "".join(it for it in mode if it in "rwax+"))
    made: Any = raw
    if cls is io.TextIOWrapper:
        made = io.TextIOWrapper(io.BufferedReader(raw) if raw.readable() else io.BufferedWriter(raw), encoding, errors)
        if given is not None:
            made.mode = mode
    elif cls is not io.FileIO:
        made = cls(raw)
    raw.name = name
    made.close()
    return made


@stored("files.over_memory")
def over_memory(
    under: Any, encoding: str, errors: str, line_buffering: bool, position: int, newline: str | None, write_through: bool = False
) -> Any:
    made = io.TextIOWrapper(under, encoding, errors, newline, line_buffering, write_through)
    made.seek(position)
    return made


@stored("files.buffered")
def buffered(cls: Any, under: Any, size: int, position: int, start: int | None) -> Any:
    under.seek(position if start is None else start)
    made = cls(under, size)
    if start is not None:
        made.peek(1)
        made.read(position - start)
    return made


@stored("files.set_temporary")
def set_temporary(made: Any, state: tuple[Any, str, bool]) -> None:
    file, name, delete = state
    tempfile._TemporaryFileWrapper.__init__(made, file, name, delete=False)
    made.delete = delete
    made._closer.close_called = made._closer.cleanup_called = file.closed


@stored("files.temporary_directory")
def temporary_directory(name: str, attributes: dict[str, Any]) -> Any:
    made = tempfile.TemporaryDirectory.__new__(tempfile.TemporaryDirectory)
    made.name = name
    vars(made).update(attributes)
    made._finalizer = _no_finalizer()  # type: ignore[attr-defined]
    return made


def _no_finalizer() -> Any:
    made = weakref.finalize(tempfile, int)
    made.detach()
    return made
