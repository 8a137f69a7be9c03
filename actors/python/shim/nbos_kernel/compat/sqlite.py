"""sqlite3: only the C library knows whether a database was opened for reading alone. Its handle is the first field of a connection."""

from __future__ import annotations

import ctypes
import functools
import sys
from typing import Any

_NEWEST = (3, 14)


def is_read_only(connection: Any, database: str) -> bool:
    """The connection must be open. False also where Python hides that library, or is newer than the known layouts."""
    ask, handle = _asker(), ctypes.c_void_p.from_address(id(connection) + object.__basicsize__)
    return ask is not None and bool(ask(handle, database.encode()) == 1)


@functools.cache
def _asker() -> Any:
    library = ctypes.CDLL(getattr(sys.modules["_sqlite3"], "__file__", None))
    return getattr(library, "sqlite3_db_readonly", None) if sys.version_info[:2] <= _NEWEST else None
