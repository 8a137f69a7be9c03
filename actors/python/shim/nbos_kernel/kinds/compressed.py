"""Compressed files that are read: opened again, and read up to where they were."""

from __future__ import annotations

import importlib
import io
import os
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds.attributes import Recent
from nbos_kernel.internal.objects.by_class import module_name
from nbos_kernel.internal.project import renames
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.kinds import paths
from nbos_kernel.objects.classify import defines
from nbos_kernel.objects.kind import Found, Kind, stays
from nbos_kernel.objects.pins import absent
from nbos_kernel.objects.rebuild import set_state
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

CLASSES = ("gzip.GzipFile", "bz2.BZ2File", "lzma.LZMAFile", "compression.zstd._zstdfile.ZstdFile")


class File(Kind):
    types = CLASSES
    exact = True

    def children(self, file: Any) -> Iterable[Any]:
        """What it draws from is its own."""
        return ()

    def reduce(self, pickler: StatePickler, file: Any) -> Any:
        where = (module_name(type(file)), type(file).__qualname__)
        if file.closed:
            return closed, (*where, _name(file))
        if not file.readable():
            return pickler.pin(file, "it compresses what is written to it")
        path = path_of(file)
        if path is None:
            return pickler.pin(file, "it is not a regular file that it opened itself")
        return opened, (pickler.name, *where, OPENED.to_store(path), _name(file), file.tell(), _options(file))

    def digest(self, file: Any) -> Found:
        """What it draws from is its own, and opened under its full name elsewhere."""
        return f"{type(file).__qualname__} {getattr(file, 'name', None)} {file.closed} {None if file.closed else file.tell()}", []


class Member(Recent):
    """The result of `TarFile.extractfile` is a buffer over a range of its archive."""

    types, exact = ("tarfile.ExFileObject",), True

    def children(self, member: Any) -> Iterable[Any]:
        return member.raw, *vars(member).values()

    def stays(self, member: Any) -> str | None:
        return "its archive cannot be copied" if stays(member.raw.fileobj) else None

    def reduce(self, pickler: StatePickler, member: Any) -> Any:
        return tar_member, (type(member), member.raw, None if member.closed else member.tell()), vars(member) or None, None, None, set_state

    def digest(self, member: Any) -> Found:
        """The position below the buffer is that of the bytes which were read ahead."""
        below = [(f".raw.{name}", it) for name, it in vars(member.raw).items() if name not in ("position", "map_index")]
        return f"member of an archive at {None if member.closed else member.tell()}", below


def is_one(file: Any) -> bool:
    return f"{module_name(type(file))}.{type(file).__qualname__}" in CLASSES


def path_of(file: Any) -> str | None:
    own = getattr(file, "myfileobj", None) or (file._fp if getattr(file, "_closefp", False) or getattr(file, "_close_fp", False) else None)
    return paths.path_of(own, getattr(own, "name", None)) if own is not None else None


def again(file: Any) -> Any:
    """The same content from its start."""
    return type(file)(path_of(file), "rb", **_options(file))


def _name(file: Any) -> Any:
    """Since Python 3.13 all but gzip ask the file below them, which a closed one has let go."""
    return vars(file).get("name") if file.closed else getattr(file, "name", None)


def _options(file: Any) -> dict[str, Any]:
    """How LZMA or Zstandard was told to read it."""
    raw: Any = getattr(getattr(file, "_buffer", None), "raw", None)
    return dict(raw._decomp_args) if type(file).__qualname__ in ("LZMAFile", "ZstdFile") else {}


# What payloads call.


@stored("compressed.opened")
def opened(variable: str, module: str, cls: str, path: str, name: Any, position: int, options: dict[str, Any]) -> Any:
    try:
        made = getattr(importlib.import_module(module), cls)(OPENED.to_open(path), "rb", **options)
        made.seek(position)
    except (OSError, EOFError) as error:
        return absent(variable, cls, f"{renames.to_open(path)}: {error}")
    if name is not None:
        (made._fp.raw if defines(type(made), "name") else made).name = name
    return made


@stored("compressed.closed")
def closed(module: str, cls: str, name: Any) -> Any:
    made = getattr(importlib.import_module(module), cls)(os.devnull, "rb")
    made.close()
    if name is not None:
        made.name = name
    return made


@stored("rebuild.tar_member")
def tar_member(cls: Any, raw: Any, position: int | None) -> Any:
    """A closed member has no `position`."""
    made = io.BufferedReader.__new__(cls)
    raw.position = position or 0
    io.BufferedReader.__init__(made, raw)
    return made
