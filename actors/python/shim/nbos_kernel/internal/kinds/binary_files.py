"""Some libraries give the content of an object only as a file, and take it only from one."""

from __future__ import annotations

import itertools
import os
import pickle
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

from nbos_kernel.internal.kinds.hook_calls import SILENCE

It = TypeVar("It")

_FOLDER = os.environ.get("TMPDIR") or "/tmp"
_SERIALS = itertools.count()


def written_by(save: Callable[[str], object]) -> pickle.PickleBuffer:
    with _path() as path:
        SILENCE.call(save, str(path))
        return pickle.PickleBuffer(path.read_bytes())


def read_by(load: Callable[[str], It], content: Any) -> It:
    with _path() as path:
        path.write_bytes(content)
        return load(str(path))


def serial_of(handle: Any) -> int:
    """A number for a pointer of `ctypes`. Its address would not do, because a new object may get that of an old one."""
    serial: int = vars(handle).setdefault("_nbos_serial", next(_SERIALS))
    return serial


@contextmanager
def _path() -> Iterator[Path]:
    """The notebook's `tempfile.tempdir` is neither used nor set, because it may lie in the project."""
    with tempfile.TemporaryDirectory(prefix="nbos-", dir=_FOLDER) as folder:
        yield Path(folder, "content")
