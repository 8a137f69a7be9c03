"""Only statements can set the row numbers that sqlite3 remembers, so a loader runs some in a database of its own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

SCRATCH = "nbos_aside"


@contextmanager
def scratch(connection: Any, last_row: int | None = None) -> Iterator[None]:
    """No setting of the notebook is in the way meanwhile. ``last_insert_rowid()`` then gives `last_row`, or its old value if it had one."""
    kept = {name: getattr(connection, name) for name in ("row_factory", "isolation_level")}
    connection.row_factory = connection.isolation_level = None
    ((read_only,),) = connection.execute("PRAGMA query_only").fetchall()
    (row,) = connection.execute("SELECT coalesce(?, last_insert_rowid())", (last_row,)).fetchall()
    try:
        connection.execute("PRAGMA query_only = 0")
        connection.execute(f"ATTACH ':memory:' AS {SCRATCH}")
        yield
        if row[0]:
            connection.execute(f"CREATE TABLE {SCRATCH}.last(value)")
            connection.execute(f"INSERT INTO {SCRATCH}.last(rowid) VALUES (?)", row)
    finally:
        connection.execute(f"DETACH {SCRATCH}")
        connection.execute(f"PRAGMA query_only = {read_only}")
        for name, value in kept.items():
            setattr(connection, name, value)
