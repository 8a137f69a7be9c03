"""Threads that do nothing cost a cell nothing, and one that wakes hides no change."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from moving import DEADLINE, moving

from nbos_kernel.internal.session.background import Background
from nbos_kernel.internal.session.work import _children

ROWS = "rows = [[n] for n in range(100_000)]"


def until(condition):
    end = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < end


def rests(session):
    until(lambda: "rows" not in session.run("1 + 1", "%nbos why"))


@pytest.mark.parametrize(
    "start",
    [
        "import asyncio; await asyncio.to_thread(len, '')",
        "from concurrent.futures import ProcessPoolExecutor; pool = ProcessPoolExecutor(1); pool.submit(len, '').result()",
        "import threading, time; threading.Thread(target=time.sleep, args=(900,), daemon=True).start()",
    ],
)
def test_a_cell_beside_idle_threads_looks_only_at_its_own_variables(start):
    with moving() as session:
        session.run(ROWS, start)
        rests(session)
        session.run("if 'pool' in dir(): pool.shutdown()")


POOL = "import concurrent.futures as futures, threading; pool = futures.ThreadPoolExecutor(2)"


def test_a_cell_that_gives_work_to_a_pool_looks_only_at_what_it_can_reach():
    with moving() as session:
        session.run(ROWS, POOL, "pool.submit(len, '').result()")
        until(lambda: "rows" not in session.run("pool.submit(len, '').result()", "%nbos why"))


def test_a_pool_whose_tasks_have_ended_is_no_background_work():
    work = "def work(end):\n    while time.thread_time() < end: pass"
    with moving() as session:
        session.run(POOL.replace("(2)", "(1)"), "import sys, time", work, "pool.submit(work, 0.3).result()")
        is_back = "sys._current_frames()[next(iter(pool._threads)).ident].f_code.co_name == '_worker'"
        session.run(f"pool.submit(work, 0.6).result()\nwhile not {is_back}: time.sleep(0.001)")
        assert "@work" not in session.manifest.groups
        session.run("begun = threading.Event(); pool.submit(lambda: begun.set() or work(900)); begun.wait()")
        assert "@work" in session.manifest.groups


@pytest.mark.parametrize(
    ("before", "cell"),
    [
        ("def work(): rows[50_000][0] = -1", "pool.submit(work).result()"),
        ("pass", "pool.submit(exec, 'rows[50_000][0] = -1', globals()).result()"),
        ("def work(): rows[50_000][0] = -1; done.set(); threading.Event().wait()", "threading.Thread(target=work).start(); done.wait()"),
        ("pool = futures.ThreadPoolExecutor(1, '', rows[50_000].__setitem__, (0, -1))", "pool.submit(len, '').result()"),
        ("def work(): go.wait(); rows[50_000][0] = -1; done.set()\npool.submit(work); del work", "go.set(); done.wait()"),
        (
            "job = pool.submit(go.wait); job.add_done_callback(lambda _: (rows[50_000].__setitem__(0, -1), done.set()))",
            "go.set(); done.wait()",
        ),
        (
            "import os; r, w = os.pipe(); pool = futures.ThreadPoolExecutor(1); pool.submit(os.read, r, 1)\n"
            "pool.submit(rows[50_000].__setitem__, 0, -1);",
            "os.write(w, b'1'); pool.shutdown()",
        ),
    ],
    ids=["task", "text", "new thread", "initializer", "earlier task", "callback", "queued method"],
)
def test_the_change_of_a_worker_is_in_the_cell_that_asked_for_it(before, cell):
    with moving() as session:
        session.run(ROWS, POOL, "go, done = threading.Event(), threading.Event()", "pool.submit(len, '').result()", before, "1 + 1")
        assert "sent  rows" in session.run(cell, "%nbos why")
        session.crash()
        assert session.run("rows[50_000]") == "[-1]"


@pytest.mark.parametrize("then", ["threading.Event().wait()", "pass"], ids=["stays", "ends"])
def test_the_change_of_a_thread_that_wakes_is_in_the_cell_that_woke_it(then):
    work = f"def work():\n    os.read(go[0], 1); rows[50_000][0] = -1; os.write(done[1], b'1'); {then}"
    with moving() as session:
        session.run(
            ROWS, "import os, threading; go, done = os.pipe(), os.pipe()", work, "threading.Thread(target=work, daemon=True).start()"
        )
        rests(session)
        assert "sent  rows" in session.run("os.write(go[1], b'1'); os.read(done[0], 1)", "%nbos why")
        session.crash()
        assert session.run("rows[50_000]") == "[-1]"


def test_the_last_change_of_a_thread_that_ends_between_cells_is_kept(tmp_path):
    os.mkfifo(go := tmp_path / "go")
    work = f"import threading\ndef work(): open({str(go)!r}).read(); rows[50_000][0] = -1"
    with moving() as session:
        number = session.run(ROWS, work, "(lambda it: it.start() or it.native_id)(threading.Thread(target=work))")
        go.write_text("")
        until(lambda: not os.path.exists(f"/proc/{number}"))
        session.run("pass")
        session.crash()
        assert session.run("rows[50_000]") == "[-1]"


def test_a_pool_is_parked_only_while_it_has_no_task():
    background = Background()
    with ThreadPoolExecutor(3) as pool:
        for _ in range(200):
            end = threading.Event()
            pool.submit(end.wait, DEADLINE)
            assert background.may_wake()
            end.set()
            until(lambda: not background.may_wake())


def test_a_process_of_the_check_is_no_work_while_it_ends():
    code = "'nbos_kernel.internal.audit'; memory = b'1' * (300 << 20); print(flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        process.kill()
        while process.poll() is None:
            assert str(process.pid) not in [pid for pid, _, _ in _children()]
