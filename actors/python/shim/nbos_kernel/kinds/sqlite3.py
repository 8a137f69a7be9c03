"""sqlite3: a database in memory travels with its content, one in a file is opened again; so are those attached to it."""

from __future__ import annotations

import contextlib
import functools
import gc
import os
import re
import sqlite3
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from nbos_kernel.compat.sqlite import is_read_only, shares_cache, version_of
from nbos_kernel.internal.kinds import sql_functions
from nbos_kernel.internal.kinds.sqlite import scratch
from nbos_kernel.internal.objects.layouts import WORTH_A_SEAL
from nbos_kernel.internal.project import renames
from nbos_kernel.internal.project.identity import DESCRIPTORS
from nbos_kernel.internal.settings.opened import OPENED
from nbos_kernel.objects.digests import Named
from nbos_kernel.objects.pins import absent
from nbos_kernel.objects.rebuild import Context
from nbos_kernel.stored import stored

if TYPE_CHECKING:
    from nbos_kernel.internal.encode.pickler import StatePickler

# Settings that a connection has and its database does not: those that matter while a database is filled, and those after.
_FIRST = ("temp_store", "cache_size", "synchronous", "secure_delete", "ignore_check_constraints", "trusted_schema", "legacy_alter_table")
_LAST = (
    "recursive_triggers",
    "foreign_keys",
    "automatic_index",
    "reverse_unordered_selects",
    "full_column_names",
    "short_column_names",
    "busy_timeout",
    "max_page_count",
    "query_only",
)
_ROW_IDS = ("rowid", "_rowid_", "oid")

Statements = list[tuple[str, "list[Any] | None"]]


class Connection(Named):
    types = ("sqlite3.Connection",)

    def children(self, connection: Any) -> Iterable[Any]:
        return (connection.row_factory, connection.text_factory, *(it.function for it in sql_functions.of(connection)))

    def reduce(self, pickler: StatePickler, connection: Any) -> Any:
        found = _reduced(connection, pickler.name, is_for_seal=False)
        return pickler.pin(connection, found) if type(found) is str else found

    def state(self, connection: Any, digest: Callable[[Any], bytes]) -> Any:
        found = _reduced(connection, "", is_for_seal=True) if hasattr(connection, "serialize") else None
        return found if type(found) is tuple else None


class Cursor(Named):
    types = ("sqlite3.Cursor",)


WORTH_A_SEAL.add(sqlite3.Connection)


def _reduced(connection: Any, variable: str, *, is_for_seal: bool) -> str | tuple[Any, ...]:
    """The reduce value, or the reason why it stays. A seal gets the version of a database in memory in place of its content."""
    if type(connection) is not sqlite3.Connection:
        return "it is a connection of a class of its own"
    try:
        if connection.in_transaction:
            return "a transaction is open in it"
    except sqlite3.ProgrammingError:
        return closed, ()
    # The queries below would call such hooks, which only the collector shows.
    if len(gc.get_referents(connection)) > _usual_referents():
        return "it has a trace callback, an authorizer or a progress handler"
    try:
        databases = _plain(connection, "PRAGMA database_list")
    except sqlite3.ProgrammingError:
        return "it belongs to another thread"
    functions = sql_functions.of(connection)
    noted = {it.name for it in functions}
    # The next query would call a LIKE of the notebook.
    if "like" in noted or (noted and Context.has_older_nodes):
        return "SQL calls functions of Python in it"
    sensitive = _plain(connection, "SELECT 'a' LIKE 'A'") == [(0,)]
    if any(name.lower() not in noted for name, *_ in _functions(connection) - _built_in(sensitive)):
        return "its SQL has functions or collations of unknown origin"
    temporary = _temporary(connection) if any(name == "temp" for _, name, _ in databases) else []
    # Functions can lead back to the connection, so they come after its tables.
    if temporary is None or any(noted.intersection(re.findall(r"\w+", sql.lower())) for sql, _ in temporary):
        return "it has temporary tables that SQL does not tell how to make again"
    # A real file has an absolute path; a database that was loaded from bytes shows some name.
    files = {name: DESCRIPTORS.path_of(connection, file) if file and os.path.isabs(file) else "" for _, name, file in databases}
    if any(not file for name, file in files.items() if name != "temp") and shares_cache(connection):
        return "it shares its database in memory with another connection"
    # SQLite keeps the old name for its journal, so another connection to a renamed database could miss rows.
    if any(files[name] not in ("", renames.present(file)) for _, name, file in databases):
        return "its file was deleted or renamed"
    if "NBOS_SEPARATE_HOSTS" in os.environ:
        _empty_logs(connection, files)
    # Without a journal, a rollback keeps its writes.
    is_counted = is_for_seal and not files["main"] and _plain(connection, "PRAGMA journal_mode") != [("off",)]
    version = version_of(connection) if is_counted else None
    path, content = ("", version) if version else _stored(connection, "main", files["main"])[1:]
    attached = [_stored(connection, name, file) for name, file in files.items() if name not in ("main", "temp")]
    settings = {
        "attached": attached,
        "temporary": temporary,
        "pragmas": _pragmas(connection, sensitive),
        "types": _types(connection),
        "limits": _limits(connection),
    }
    if read_only := [name for name, file in files.items() if file and is_read_only(connection, name)]:
        settings["read only"] = read_only
    # A write to a file must not make the standbys open it again, so its last row travels only with a planned move.
    if not path or Named.distrusts:
        [(settings["last row"],)] = _plain(connection, "SELECT last_insert_rowid()")
    state = {name: getattr(connection, name) for name in ("isolation_level", "row_factory", "text_factory")}
    if getattr(connection, "autocommit", None) is True:  # with False, a transaction is always open
        state["autocommit"] = True
    if functions:
        state["functions"] = list(map(tuple, functions))
    return open_again, (variable, path, content, settings), state, None, None, set_options


def _plain(connection: Any, query: str) -> list[Any]:
    factories = connection.row_factory, connection.text_factory
    connection.row_factory, connection.text_factory = None, str
    try:
        rows: list[Any] = connection.execute(query).fetchall()
    finally:
        connection.row_factory, connection.text_factory = factories
    return rows


def _empty_logs(connection: Any, files: dict[str, str | None]) -> None:
    """Copies what a database in WAL mode has in its log into its file. Otherwise a standby would do that when it closes its connection,
    and its file would differ from that of other hosts. A reader that is in the way is not waited for: the log travels too."""
    for name, file in files.items():
        with contextlib.suppress(OSError, sqlite3.Error):
            if file and os.path.getsize(f"{file}-wal"):
                [(patience,)] = _plain(connection, "PRAGMA busy_timeout")
                _plain(connection, "PRAGMA busy_timeout = 0")
                try:
                    _plain(connection, f"PRAGMA {_quoted(name)}.wal_checkpoint(TRUNCATE)")
                finally:
                    _plain(connection, f"PRAGMA busy_timeout = {patience}")


def _stored(connection: Any, name: str, file: str | None) -> tuple[str, str, bytes | None]:
    if file:
        return name, OPENED.to_store(file), None
    is_empty = _plain(connection, f"PRAGMA {_quoted(name)}.page_count") == [(0,)]  # the library serializes no empty one
    return name, "", b"" if is_empty else connection.serialize(name=name)


@functools.cache
def _usual_referents() -> int:
    with contextlib.closing(sqlite3.connect(":memory:")) as fresh:
        return len(gc.get_referents(fresh))


def _functions(connection: Any) -> frozenset[Any]:
    """What SQL can call in it. Each entry begins with the name."""
    functions = ((name, built_in, arguments) for name, built_in, _, _, arguments, _ in _plain(connection, "PRAGMA function_list"))
    return frozenset((*functions, *((name,) for _, name in _plain(connection, "PRAGMA collation_list"))))


@functools.cache
def _built_in(sensitive: bool) -> frozenset[Any]:
    fresh: Any = sqlite3.connect(":memory:")
    try:
        fresh.execute(f"PRAGMA case_sensitive_like = {int(sensitive)}")
        return _functions(fresh)
    finally:
        fresh.close()


# What a connection was told.


def _pragmas(connection: Any, sensitive: bool) -> dict[str, int]:
    found = {name: value for name in (*_FIRST, *_LAST) for (value,) in _plain(connection, f"PRAGMA {name}")}
    usual = _usual()
    changed = {name: value for name, value in found.items() if usual.get(name) != value}
    return changed | ({"case_sensitive_like": 1} if sensitive else {})


@functools.cache
def _usual() -> dict[str, int]:
    fresh: Any = sqlite3.connect(":memory:")
    try:
        return {name: value for name in (*_FIRST, *_LAST) for (value,) in fresh.execute(f"PRAGMA {name}")}
    finally:
        fresh.close()


def _types(connection: Any) -> int:
    """Which types it detects: it does not tell, but it calls the converters of those."""
    converters, mark = getattr(sqlite3, "converters", None), object()
    if converters is None:
        return 0
    asked = (
        (sqlite3.PARSE_DECLTYPES, "SELECT type FROM sqlite_master UNION ALL SELECT 'x'"),
        (sqlite3.PARSE_COLNAMES, "SELECT 'x' AS \"x [text]\""),
    )
    own = converters.get("TEXT", mark)
    converters["TEXT"] = lambda _: mark
    try:
        return sum(flag for flag, query in asked if any(value is mark for (value,) in _plain(connection, query)))
    finally:
        if own is mark:
            del converters["TEXT"]
        else:
            converters["TEXT"] = own


def _limits(connection: Any) -> dict[int, int]:
    if not hasattr(connection, "getlimit"):
        return {}
    kinds = [value for name, value in vars(sqlite3).items() if name.startswith("SQLITE_LIMIT_")]
    return {kind: connection.getlimit(kind) for kind in kinds if connection.getlimit(kind) != _usual_limit(kind)}


@functools.cache
def _usual_limit(kind: int) -> int:
    fresh: Any = sqlite3.connect(":memory:")
    try:
        limit: int = fresh.getlimit(kind)
        return limit
    finally:
        fresh.close()


def _temporary(connection: Any) -> Statements | None:
    """What makes its temporary tables again: a statement with the rows for it. None if that cannot be told."""
    found: list[tuple[str, list[Any] | None]] = []
    numbers: list[tuple[str, list[Any] | None]] = []
    order = "instr('table index view trigger', type), rowid"
    for kind, name, sql in _plain(connection, f"SELECT +type AS a, +name AS b, +sql AS c FROM temp.sqlite_master ORDER BY {order}"):
        if name == "sqlite_sequence":
            rows = _plain(connection, "SELECT +name AS a, +seq AS b FROM temp.sqlite_sequence")
            numbers += [("DELETE FROM temp.sqlite_sequence", None), ("INSERT INTO temp.sqlite_sequence VALUES (?, ?)", rows)]
        elif sql is None:
            continue  # an index that comes with its table
        elif kind == "index":
            found.append((sql, None))
        elif name.startswith("sqlite_") or not sql.upper().startswith(f"CREATE {kind.upper()} "):
            return None
        else:
            found.append((f"CREATE TEMP {sql[len('CREATE ') :]}", None))
            if kind == "table":
                found.append(_rows(connection, name))
    at = next((place for place, (sql, _) in enumerate(found) if sql.startswith(("CREATE TEMP VIEW", "CREATE TEMP TRIGGER"))), len(found))
    return [*found[:at], *numbers, *found[at:]]


def _rows(connection: Any, table: str) -> tuple[str, list[Any] | None]:
    columns = [column[1] for column in _plain(connection, f"PRAGMA temp.table_xinfo({_quoted(table)})") if column[6] == 0]
    row_id = next((name for name in _ROW_IDS if name not in map(str.lower, columns)), None)
    for names in ([row_id, *map(_quoted, columns)], list(map(_quoted, columns))):
        # The sign takes its declared type from a column: no converter of the notebook is called.
        values = ", ".join(f"+{name} AS c{place}" for place, name in enumerate(names))
        try:
            rows = _plain(connection, f"SELECT {values} FROM temp.{_quoted(table)}")
        except sqlite3.OperationalError:
            continue  # it has no row numbers
        return f"INSERT INTO temp.{_quoted(table)}({', '.join(map(str, names))}) VALUES ({', '.join('?' * len(names))})", rows
    raise LookupError(table)


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _fill(connection: Any, content: bytes) -> None:
    """After `deserialize`, a database cannot grow beyond 1 GiB. A backup of it is an ordinary database in memory."""
    source: Any
    with contextlib.closing(sqlite3.connect(":memory:")) as source:
        source.deserialize(content)
        source.backup(connection)
        connection.execute(f"PRAGMA schema_version = {_plain(source, 'PRAGMA schema_version')[0][0]}")


# What payloads call.


@stored("databases.open_again")
def open_again(name: str, path: str, content: bytes | None, settings: dict[str, Any]) -> Any:
    present = {"": ""}
    for file in filter(None, (path, *(file for _, file, _ in settings["attached"]))):
        try:
            present[file] = OPENED.to_open(file)
            if not os.path.isfile(present[file]):
                raise OSError("no such file")
            # SQLite finds its log by the database's name, and the newest rows are in the log.
            log = f"{renames.to_open(file)}-wal"
            if present[file] != renames.to_open(file) and os.path.isfile(log) and os.path.getsize(log):
                raise OSError("it was renamed without its log")
        except OSError as error:
            return absent(name, "Connection", f"{renames.to_open(file)}: {error}")
    read_only = settings.get("read only", ())

    def address(schema: str, file: str) -> str:
        if schema in read_only:
            return f"file://{quote(os.fsencode(os.path.abspath(present[file])))}?mode=ro"
        return present[file] or ":memory:"

    # A connection does not tell whether other threads may use it, so its copy lets them.
    options: Any = {"detect_types": settings["types"], "isolation_level": None, "check_same_thread": False, "uri": bool(read_only)}
    made: Any = sqlite3.connect(address("main", path), **options)
    if content:
        _fill(made, content)
    for schema, file, bytes_of in settings["attached"]:
        made.execute(f"ATTACH ? AS {_quoted(schema)}", (address(schema, file),))
        if bytes_of:
            made.deserialize(bytes_of, name=schema)
    pragmas = settings["pragmas"]
    for pragma in [it for it in pragmas if it not in _LAST]:
        made.execute(f"PRAGMA {pragma} = {pragmas[pragma]}")
    for statement, rows in settings["temporary"]:
        if rows is None:
            made.execute(statement)
        else:
            made.executemany(statement, rows)
    if last := settings.get("last row"):
        # A writer that locks the file is about to replace this copy.
        with contextlib.suppress(sqlite3.OperationalError), scratch(made, last):
            pass
    for pragma in [it for it in _LAST if it in pragmas]:
        made.execute(f"PRAGMA {pragma} = {pragmas[pragma]}")
    for kind, limit in settings["limits"].items():
        made.setlimit(kind, limit)
    return made


@stored("databases.set_options")
def set_options(connection: Any, options: dict[str, Any]) -> None:
    for name, value in options.items():
        if hasattr(connection, name):
            setattr(connection, name, value)
    for method, arguments, keywords in options.get("functions", ()):
        getattr(connection, method)(*arguments, **keywords)


@stored("databases.closed")
def closed() -> Any:
    made = sqlite3.connect(":memory:")
    made.close()
    return made
