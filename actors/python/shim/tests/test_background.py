"""What is at work beside the cells: which of it the session's record names, and what becomes of it when the session moves."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable, Iterator

import pytest
from nbos_kernel.internal.session.work import command_of
from replica import DEADLINE, Child, Manifest

KEY = "@work"


def work(manifest: Manifest) -> list[tuple[str, str]]:
    """The record: kind and function of each."""
    if KEY not in manifest.groups:
        return []
    record = json.loads(manifest.groups[KEY][2])
    assert record["items"] and record["pid"] and abs(time.time() - record["seen"]) < 90
    return sorted((item["kind"], item["what"]) for item in record["items"])


def until(there: Callable[[], bool]) -> None:
    end = time.monotonic() + DEADLINE
    while not there():
        assert time.monotonic() < end
        time.sleep(0.05)


@pytest.fixture
def pair() -> Iterator[list[Child]]:
    children = [Child(host, more_env={"NBOS_HOST": host}).ready() for host in ("h1", "h2")]
    yield children
    for child in children:
        child.end()


def test_what_works_is_named_and_what_waits_is_not(child: Child) -> None:
    manifest = Manifest()
    cells = {
        """
import threading, time, queue, concurrent.futures as cf
def count():
    while not stop: n[0] += 1; time.sleep(0.01)
n, stop = [0], False
threading.Thread(target=count).start()
""": [("thread", "count")],
        "stop = True; time.sleep(0.1)": [],
        """
q = queue.Queue()
def consume():
    while q.get() is not None: pass
c = threading.Thread(target=consume); c.start()
pool = cf.ThreadPoolExecutor(2); pool.submit(int).result()
""": [],
        "def busy(): time.sleep(1.5)\nf = pool.submit(busy)": [("thread", "busy")],
        "f.result(); q.put(None); c.join(); time.sleep(3.1)": [],
        """
import asyncio
async def tick():
    while True: await asyncio.sleep(0.01)
task = asyncio.create_task(tick())
""": [("task", "tick")],
        "task.cancel(); await asyncio.sleep(0.01)": [],
        "import subprocess; p = subprocess.Popen(['sleep', '60'])": [("process", "sleep 60")],
        "p.kill(); p.wait()": [],
        """
import multiprocessing
mp = multiprocessing.get_context('fork')
pool = mp.Pool(2); pool.map(abs, range(4))
""": [],
        "many = cf.ProcessPoolExecutor(2, mp); many.submit(abs, 1).result()": [],
        "p = mp.Process(target=time.sleep, args=(60,), name='sleeper'); p.start()": [("process", "sleeper")],
    }
    for cell, expected in cells.items():
        result = child.execute(cell)
        assert result.status == "ok", result.evalue
        manifest.take(result, "h1")
        manifest.barrier(child)
        assert work(manifest) == expected, cell


def test_a_process_has_its_command_as_soon_as_it_is_started() -> None:
    for _ in range(600):
        with subprocess.Popen(["sleep", "60"]) as process:
            command = command_of(str(process.pid), time.monotonic() + DEADLINE)
            process.kill()
        assert command == "sleep 60"


def test_a_process_that_stands_by_reports_again_what_was_not_taken(pair: list[Child]) -> None:
    one, other = pair
    manifest = Manifest()
    manifest.take(one.execute("""
import threading, time
st, big = {'n': 0}, [0]
def count():
    while True: st['n'] += 1; time.sleep(0.01)
t = threading.Thread(target=count, daemon=True); t.start()
"""), "h1")
    manifest.barrier(one)
    manifest.follow(other)
    # A pass finds more, and the session has moved on meanwhile.
    until(lambda: one.scrub()[-1][0]["groups"] != [])
    one.send({"t": "standby", "again": ["st"]})
    time.sleep(1.5)
    assert not one.pending(), "it reports nothing while another process runs the cells"
    manifest.barrier(other)
    assert work(manifest) == [("thread", "count")], "no cell has told the user yet"
    moved = other.execute("big.append(1); frozen = st['n']")
    manifest.take(moved, "h2")
    assert work(manifest) == [], "the record speaks of the process that runs the cells"
    assert manifest.follow(one) == []
    # Back at home: the thread has gone on, and its count is the session's again.
    back = one.execute("t.is_alive(), st['n'] > frozen, big")
    assert back.text == "(True, True, [0, 1])", back.evalue
    manifest.take(back, "h1")
    manifest.barrier(one)
    assert "st" in manifest.groups and work(manifest) == [("thread", "count")]
    assert manifest.follow(other) == []
    assert other.execute("st['n'] > frozen").text == "True"


def test_an_object_that_ended_with_its_process_is_said_to_have_ended(pair: list[Child]) -> None:
    one, other = pair
    manifest = Manifest()
    manifest.take(one.execute("g = (i for i in range(3)); next(g)"), "h1")
    assert manifest.pinned["g"]["home"] == "h1"
    manifest.follow(other)
    error = other.execute("next(g)").evalue
    assert "lives on host h1 only; run cell [1] again" in error, error
    # Another process on the same host, which has the session from the log.
    fresh = Child("h1", more_env={"NBOS_HOST": "h1"}).ready()
    try:
        assert manifest.restore(fresh) == []
        result = fresh.execute("next(g)")
        assert "ended with its Python process on host h1; run cell [1] again" in result.evalue, result.evalue
        manifest.take(result, "h1")
        assert (manifest.pinned["g"]["home"], manifest.pinned["g"]["cell"]) == ("", 1)
    finally:
        fresh.end()
    # Elsewhere the replica says so.
    message = other.client.session.msg("execute_request", {"code": "next(g)", "silent": False}, metadata={"nbos": {"ended": ["h1"]}})
    other.client.shell_channel.send(message)
    error = other.result(message["header"]["msg_id"]).evalue
    assert "ended with its Python process" in error, error


@pytest.mark.parametrize("callback, name", [("log.append", "list.append"), ("lambda it: log.append(it)", "<lambda>")])
def test_a_callback_that_waits_in_the_loop_is_named(child: Child, callback: str, name: str) -> None:
    manifest = Manifest()
    manifest.take(child.execute(f"import asyncio; log = []; timer = asyncio.get_running_loop().call_later(3600, {callback}, 1)"), child.host)
    assert work(manifest) == [("task", name)]
    manifest.take(child.execute("timer.cancel()"), child.host)
    assert work(manifest) == []
