"""sqlite3: cursors whose query has no rows left, with what the last statement said, and rows. Without this file: both are pinned."""

from __future__ import annotations

import functools
import gc
from collections.abc import Callable
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

from nbos_kernel.internal.kinds.sqlite import SCRATCH, scratch
from nbos_kernel.internal.objects.layouts import Described, Describer
from nbos_kernel.objects.kind import Kind
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler


class Cursor(Kind):
    types = ("sqlite3.Cursor",)
    exact = True

    def children(self, cursor: Any) -> tuple[Any, ...]:
        return (cursor.connection, cursor.row_factory)

    def reduce(self, pickler: StatePickler, cursor: Any) -> Any:
        is_over = type(cursor.connection).__module__ == "sqlite3" and _is_closed(lambda: cursor.connection.in_transaction)
        if _is_closed(cursor.connection.cursor) and (Context.has_older_nodes or not is_over):
            return pickler.pin(cursor, "its connection is closed, or belongs to another thread")
        if cursor.description is not None and _has_statement(cursor) and not is_over:
            return pickler.pin(cursor, "its query may have rows left")
        names = tuple(column[0] for column in cursor.description or ())
        is_closed = not _has_statement(cursor) and _is_closed(cursor.fetchone)
        said = (cursor.lastrowid, cursor.rowcount, names, cursor.arraysize, cursor.row_factory, is_closed)
        return new_cursor, (cursor.connection, said)


class Row(Described):
    types = ("sqlite3.Row",)

    def reduce(self, pickler: StatePickler, found: Any) -> Any:
        return row, (type(found), tuple(found.keys()), tuple(found))

    def describer(self, cls: Any) -> Describer:
        with suppress(Exception):  # the notebook may have replaced `connect`
            if cls.__base__ is object and gc.get_referents(row(cls, ("a",), (1,))) == [cls, (1,), _cursor(("a",)).description]:
                return b"", (described_row,)
        return None


def _has_statement(cursor: Any) -> bool:
    """A query goes with its last row; what gives no rows may stay, and asking for one would run it again. Before
    Python 3.11 a cursor does not show what it has."""
    held = gc.get_referents(cursor)
    return not any(it is cursor.connection for it in held) or any(type(it).__name__ == "Statement" for it in held)


def _is_closed(ask: Callable[[], Any]) -> bool:
    import sqlite3

    try:
        ask()
    except sqlite3.ProgrammingError:
        return True
    return False


# What payloads call.


@stored("cursors.new_cursor")
def new_cursor(connection: Any, said: tuple[Any, ...] = (None, -1, (), 1, None, False)) -> Any:
    if _is_closed(connection.cursor):
        connection.__init__(":memory:")
        with closing(connection):
            return new_cursor(connection, (*said[:-1], False))
    last, count, names, size, factory, is_closed = said
    if last is None and count < 0 and not names:
        made = connection.cursor()
    else:
        with scratch(connection):
            made = connection.cursor()
            _say_again(connection, made, last, count, names)
    made.arraysize, made.row_factory = size, factory
    if is_closed:
        made.close()
    return made


def _say_again(connection: Any, cursor: Any, last: int | None, count: int, names: tuple[str, ...]) -> None:
    """A cursor has its numbers and its columns from statements only: the last one here gives it the same."""
    columns = _columns(names)
    if count >= 0:
        connection.execute(f"CREATE TABLE {SCRATCH}.counted(value)")
        many = "WITH RECURSIVE number(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM number WHERE i < ?) SELECT NULL FROM number WHERE ?"
        connection.execute(f"INSERT INTO {SCRATCH}.counted {many}", (count, count))
    if last is not None:
        connection.execute(f"CREATE TABLE {SCRATCH}.numbered(value)")
        connection.execute(f"INSERT INTO {SCRATCH}.numbered(rowid, value) VALUES (?, NULL)", (last,))
    if last is None and count >= 0:
        cursor.executemany(f"DELETE FROM {SCRATCH}.counted", [()])  # leaves the number alone
    elif count >= 0:
        cursor.execute(f"DELETE FROM {SCRATCH}.counted" + (f" RETURNING {columns}" if names else ""))
    elif names:
        cursor.execute(f"SELECT {columns} WHERE 0")
    else:
        cursor.execute(f"DROP TABLE {SCRATCH}.numbered")
    cursor.fetchall()


@stored("cursors.row")
def row(cls: Any, names: tuple[str, ...], values: tuple[Any, ...]) -> Any:
    return cls(_cursor(names), values)


@stored("rebuild.described_row")
def described_row(_memory: bytes, cls: Any, values: tuple[Any, ...], columns: tuple[Any, ...]) -> Any:
    return row(cls, next(zip(*columns)), values)


@functools.lru_cache(maxsize=64)
def _cursor(names: tuple[str, ...]) -> Any:
    """A cursor whose columns have these names: a row takes them from one."""
    import sqlite3

    return sqlite3.connect(":memory:").execute("SELECT " + _columns(names))


def _columns(names: tuple[str, ...]) -> str:
    return ", ".join('NULL AS "' + name.replace('"', '""') + '"' for name in names)
