"""A connection of sqlite3 has state beside its database."""

from __future__ import annotations

import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize("hook", ["set_trace_callback({})", "set_progress_handler({}, 1)"])
def test_a_hook_of_sqlite_hears_only_the_queries_of_the_notebook(hook):
    with moving(NBOS_CHECK="on") as session:
        session.run("import sqlite3; db = sqlite3.connect(''); rows = db.execute('select 1'); log = []")
        session.run("db." + hook.format("lambda *it: log.append(it)"), "db, rows;")
        assert session.run("log") == "[]"
        assert "db" in session.pinned()
        session.run("db." + hook.format(None))
        assert "db" not in session.pinned()


@pytest.mark.parametrize("before", ["", "old = db.execute('insert into t values (0)')", "db.execute('create temp table u as select 1')"])
def test_the_last_row_survives_a_move(before):
    made = f"import sqlite3; db = sqlite3.connect('a.db'); db.execute('create table t(a)')\n{before}\n"
    last = "db.execute('select last_insert_rowid()').fetchall()"
    check_beside_plain([made + "db.execute('insert into t(rowid) values (41)'); db.commit()", MOVE, last])


def test_threads_can_use_a_connection_that_was_made_for_them():
    made = "import asyncio, sqlite3; db = sqlite3.connect('a.db', check_same_thread=False)"
    check_beside_plain([made, MOVE, "await asyncio.to_thread(lambda: db.execute('select 1').fetchall())"])


def test_a_connection_of_another_thread_is_not_taken_for_closed():
    with moving() as session:
        session.run(
            "import asyncio, sqlite3; db = await asyncio.to_thread(sqlite3.connect, '')", "shut = sqlite3.connect(''); shut.close()"
        )
        assert session.pinned() == ["db"]


@pytest.mark.skipif(sys.version_info < (3, 12), reason="the option came with Python 3.12")
def test_a_connection_goes_on_committing_by_itself():
    made = "import sqlite3; db = sqlite3.connect('a.db', autocommit=True); db.execute('create table t(n)');"
    check_beside_plain([made, MOVE, "db.execute('insert into t values (1)'); db.in_transaction"])


@pytest.mark.parametrize("modes", [("ro", "rw"), ("rw", "ro"), ("ro&immutable=1", "ro")])
def test_a_database_that_was_opened_for_reading_refuses_writes(modes):
    made = f"""
import os, sqlite3
for name in "a ?%é.db", "b.db":
    sqlite3.connect(name).executescript("create table t(a); insert into t values (1), (2), (3)").connection.close()
db = sqlite3.connect("file:a%20%3F%25é.db?mode={modes[0]}", uri=True, isolation_level=None)
db.execute("attach 'file:b.db?mode={modes[1]}' as b")
rows = db.execute("select a from t"); rows.fetchall()
"""
    writing = """
for schema in "main", "b":
    try: print(db.execute(f"insert into {schema}.t values (4)").rowcount)
    except sqlite3.OperationalError as error: print(error)
"""
    check_beside_plain([made, MOVE, "rows.description", writing, CRASH, writing])
