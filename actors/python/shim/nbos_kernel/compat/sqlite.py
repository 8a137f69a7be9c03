"""sqlite3: only the C library knows how a database was opened, and whether it has changed.

Its handle is the first field of a connection, which must be open. The answers are False or None where Python hides that library, or is
newer than the known layouts.
"""

from __future__ import annotations

import ctypes
import functools
import itertools
import sys
from typing import Any

_NEWEST = (3, 15)
# The bytes of a connection's caches in full, and with each cache divided among the connections that share it.
_CACHE_USED, _CACHE_USED_SHARED = 1, 11
_TXN_WRITE, _FCNTL_DATA_VERSION, _FCNTL_SIZE_LIMIT = 2, 35, 36
_SERIALS = itertools.count(1)


def is_read_only(connection: Any, database: str) -> bool:
    ask = _function("sqlite3_db_readonly")
    return ask is not None and bool(ask(_handle(connection), database.encode()) == 1)


def shares_cache(connection: Any) -> bool:
    """Whether another connection has one of its databases open with ``cache=shared``."""
    whole, share, peak = ctypes.c_int(), ctypes.c_int(), ctypes.c_int()
    ask, questions = _function("sqlite3_db_status"), ((_CACHE_USED, whole), (_CACHE_USED_SHARED, share))
    has_failed = ask is None or any(ask(_handle(connection), it, ctypes.byref(answer), ctypes.byref(peak), 0) for it, answer in questions)
    return not has_failed and share.value != whole.value


def version_of(connection: Any) -> tuple[int, int] | None:
    """A number of the connection, and one that each commit to its main database changes. None while an open blob or cursor writes."""
    state, control = _function("sqlite3_txn_state"), _function("sqlite3_file_control")
    hook = _function("sqlite3_rollback_hook", ctypes.c_size_t)
    handle, version = _handle(connection), ctypes.c_uint()
    if state is None or state(handle, None) == _TXN_WRITE or control(handle, b"main", _FCNTL_DATA_VERSION, ctypes.byref(version)):
        return None
    # Each `deserialize` begins a new count. Only a database from there has a limit on its size.
    if not control(handle, b"main", _FCNTL_SIZE_LIMIT, ctypes.byref(ctypes.c_int64(-1))):
        return None
    # A later connection can get the same address. Python sets no such hook, so the hook's argument can keep a serial number.
    serial = hook(handle, None, None) or next(_SERIALS)
    hook(handle, None, ctypes.c_size_t(serial))
    return serial, version.value


def _handle(connection: Any) -> ctypes.c_void_p:
    return ctypes.c_void_p.from_address(id(connection) + object.__basicsize__)


@functools.cache
def _function(name: str, result: Any = ctypes.c_int) -> Any:
    library = ctypes.CDLL(getattr(sys.modules["_sqlite3"], "__file__", None))
    found = getattr(library, name, None) if sys.version_info[:2] <= _NEWEST else None
    if found is not None:
        found.restype = result
    return found
