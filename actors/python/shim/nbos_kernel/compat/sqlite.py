"""sqlite3: only the C library knows how a database was opened. Its handle is the first field of a connection.

The connection must be open. The answers are False where Python hides that library, or is newer than the known layouts.
"""

from __future__ import annotations

import ctypes
import functools
import sys
from typing import Any

_NEWEST = (3, 14)
# The bytes of a connection's caches in full, and with each cache divided among the connections that share it.
_CACHE_USED, _CACHE_USED_SHARED = 1, 11


def is_read_only(connection: Any, database: str) -> bool:
    ask = _function("sqlite3_db_readonly")
    return ask is not None and bool(ask(_handle(connection), database.encode()) == 1)


def shares_cache(connection: Any) -> bool:
    """Whether another connection has one of its databases open with ``cache=shared``."""
    whole, share, peak = ctypes.c_int(), ctypes.c_int(), ctypes.c_int()
    ask, questions = _function("sqlite3_db_status"), ((_CACHE_USED, whole), (_CACHE_USED_SHARED, share))
    has_failed = ask is None or any(ask(_handle(connection), it, ctypes.byref(answer), ctypes.byref(peak), 0) for it, answer in questions)
    return not has_failed and share.value != whole.value


def _handle(connection: Any) -> ctypes.c_void_p:
    return ctypes.c_void_p.from_address(id(connection) + object.__basicsize__)


@functools.cache
def _function(name: str) -> Any:
    library = ctypes.CDLL(getattr(sys.modules["_sqlite3"], "__file__", None))
    return getattr(library, name, None) if sys.version_info[:2] <= _NEWEST else None
