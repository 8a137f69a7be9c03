"""How a distribution travels: a small group says which it is, and its files are in parts, which a process asks for where they are missing.

No part is larger than a process can have in memory without notice, however large the distribution. Hosts may have the
environment in different places: where a script names its own, a mark travels.
"""

from __future__ import annotations

import os
import pickle
import stat
from collections.abc import Iterator
from dataclasses import asdict, dataclass, fields
from typing import Any
from urllib.parse import quote

from blake3 import blake3

from nbos_kernel.packages.environment import Environment
from nbos_kernel.packages.installed import is_bytecode
from nbos_kernel.wire.chunks import CHUNK, Chunks, Layout
from nbos_kernel.wire.frames import as_bytes_view
from nbos_kernel.wire.streams import Body, Payload

KEY_PREFIX = "@package:"
# The replica sends groups with this prefix on request only (`ON_REQUEST` in `change.rs`).
PART_PREFIX = "@packed:"
PART = 64 << 20
# Longer scripts are none that an installer has written.
_SCRIPT = 64 << 10


@dataclass(frozen=True)
class Parcel:
    name: str
    # "here": its files can be had. "gone": it was uninstalled. "stays": it is on the host of the cell that installed it alone.
    kind: str
    version: str = ""
    # When it was installed or uninstalled (ns): of two sessions of a project the later one counts.
    when: int = 0
    # Of all of its files.
    digest: str = ""
    size: int = 0
    parts: int = 0
    # For which Python it was installed.
    python: str = ""
    why: str = ""
    # What pip is given to install it for another Python.
    requirement: str = ""

    @property
    def key(self) -> str:
        return KEY_PREFIX + quote(self.name)

    @property
    def part_keys(self) -> list[str]:
        return [f"{PART_PREFIX}{self.digest}:{number}" for number in range(self.parts)]

    def pack(self) -> Payload:
        return Payload([pickle.dumps(asdict(self), 5)])


def unpack(body: Body) -> Parcel:
    return described(pickle.loads(body.open()[0].read()))


def described(given: dict[str, Any]) -> Parcel:
    known: dict[str, Any] = {field.name: given[field.name] for field in fields(Parcel) if field.name in given}
    return Parcel(**known)


@dataclass(frozen=True)
class Piece:
    """A file in a part, or as much of it as the part has room for."""

    path: str
    mode: int
    changed: int
    # Where it begins in the file, and how long it is.
    at: int
    size: int
    # Of a symbolic link.
    target: str | None = None


class Part:
    """A part of a package while it is being packed: each chunk leaves as soon as it is full."""

    def __init__(self, chunks: Chunks) -> None:
        self.pieces: list[Piece] = []
        self.size = 0
        self.names: list[str] = []
        self._chunks = chunks
        self._waiting = bytearray()

    def add(self, piece: Piece, content: bytes) -> None:
        self.pieces.append(piece)
        self.size += len(content)
        self._waiting += content
        while len(self._waiting) >= CHUNK:
            self._put(CHUNK)

    def close(self) -> tuple[Payload, list[Layout]]:
        if self._waiting:
            self._put(len(self._waiting))
        layouts: list[Layout] = [{"size": self.size, "chunks": self.names}] if self.names else []
        return Payload([pickle.dumps([tuple(vars(piece).values()) for piece in self.pieces], 5)]), layouts

    def _put(self, size: int) -> None:
        self.names += self._chunks.put(bytes(self._waiting[:size]))["chunks"]
        del self._waiting[:size]


def read(environment: Environment, paths: list[str], chunks: Chunks) -> tuple[str, list[tuple[Payload, list[Layout]]]]:
    """Files as parts, and a digest of them all. Times are no part of it: the same distribution may be installed twice."""
    digest, parts, part = blake3(), [], Part(chunks)
    for path in paths:
        for piece, content in _pieces(environment, path):
            if part.size + len(content) > PART:
                parts.append(part)
                part = Part(chunks)
            part.add(piece, content)
            digest.update(repr((piece.path, piece.mode, piece.at, piece.size, piece.target)).encode(errors="surrogateescape"))
    parts.append(part)
    closed = [part.close() for part in parts]
    for part in parts:
        digest.update("".join(part.names).encode())
    return digest.hexdigest(16), closed


def size(environment: Environment, paths: list[str]) -> int:
    total = 0
    for path in paths:
        try:
            total += 0 if is_bytecode(path) else os.lstat(os.path.join(environment.root, path)).st_size
        except OSError:
            continue
    return total


def _pieces(environment: Environment, path: str) -> Iterator[tuple[Piece, bytes]]:
    """Nothing of a file that is missing, and of what a host's Python makes by itself."""
    file = os.path.join(environment.root, path)
    try:
        found = os.lstat(file)
    except (FileNotFoundError, NotADirectoryError):
        return
    mode, changed = stat.S_IMODE(found.st_mode), found.st_mtime_ns
    if stat.S_ISLNK(found.st_mode):
        yield Piece(path, mode, changed, 0, 0, os.readlink(file)), b""
    elif stat.S_ISREG(found.st_mode) and not is_bytecode(path):
        with open(file, "rb") as opened:
            at, content = 0, opened.read(CHUNK)
            if content[:2] == b"#!" and len(content) < _SCRIPT:
                content = os.fsencode(environment.without_place(os.fsdecode(content)))
            while content or not at:
                yield Piece(path, mode, changed, at, len(content)), content
                at += max(len(content), 1)
                content = opened.read(CHUNK)


class Unpacking:
    """Files on their way to their places: all are on the disk before the first one is put there."""

    def __init__(self, environment: Environment, folder: str) -> None:
        self._environment = environment
        self._folder = folder
        self._files: dict[str, tuple[str, Piece]] = {}

    def add(self, body: Body) -> None:
        source, buffers = body.open()
        pieces = [Piece(*values) for values in pickle.loads(source.read())]
        content, at = as_bytes_view(next(buffers, b"")), 0
        for piece in pieces:
            if os.path.isabs(piece.path) or ".." in piece.path.split(os.sep):
                raise OSError(f"{piece.path!r} is no path below an environment")
            draft, _ = self._files.setdefault(piece.path, (os.path.join(self._folder, str(len(self._files))), piece))
            if piece.target is not None:
                os.symlink(piece.target, draft)
                continue
            part = content[at : at + piece.size]
            at += piece.size
            script = bytes(part) if bytes(part[:2]) == b"#!" and len(part) < 2 * _SCRIPT else None
            with open(draft, "ab") as opened:
                opened.write(part if script is None else os.fsencode(self._environment.with_place(os.fsdecode(script))))

    def paths(self) -> list[str]:
        return list(self._files)

    def place(self, path: str) -> None:
        draft, piece = self._files[path]
        if piece.target is None:
            os.chmod(draft, piece.mode)
            os.utime(draft, ns=(piece.changed, piece.changed))
        file = os.path.join(self._environment.root, path)
        os.makedirs(os.path.dirname(file), exist_ok=True)
        os.replace(draft, file)
