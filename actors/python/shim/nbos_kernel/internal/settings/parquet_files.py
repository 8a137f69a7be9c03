"""Notes how each `ParquetFile` of pyarrow was opened, because its compiled reader tells neither its path nor its options."""

from __future__ import annotations

import functools
import os
import weakref
from contextlib import suppress
from typing import Any, NamedTuple

from nbos_kernel.internal.settings.imports import after_import


class Opening(NamedTuple):
    path: str
    file: os.stat_result
    options: dict[str, Any]


# The table has only the files that were opened by a local path.
OPENINGS: weakref.WeakKeyDictionary[Any, Opening] = weakref.WeakKeyDictionary()


def _listen(module: Any) -> None:
    begin = module.ParquetFile.__init__

    @functools.wraps(begin)
    def __init__(self: Any, source: Any, **options: Any) -> None:
        begin(self, source, **options)
        with suppress(OSError, TypeError, ValueError):
            if isinstance(source, (str, os.PathLike)) and options.get("filesystem") is None:
                path = os.path.abspath(os.path.expanduser(source))
                OPENINGS[self] = Opening(path, os.stat(path), {name: [*it] if type(it) is list else it for name, it in options.items()})

    module.ParquetFile.__init__ = __init__


def listen() -> None:
    after_import("pyarrow.parquet.core", _listen)
