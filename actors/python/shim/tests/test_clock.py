"""Each machine counts `perf_counter` and `monotonic` from its own start. A namespace for time stands in for another machine."""

import itertools
import subprocess
import sys
import time

import moving as moving_module
import pytest
from beside import complaints
from moving import moving
from replica import Child

pytestmark = pytest.mark.heavy

START = "import time, timeit; from time import perf_counter as now; wall, start, exact = time.time(), now(), time.perf_counter_ns()"
# The errors are in whole minutes, so that a slow machine makes none.
ERRORS = """passed = now() - start, timeit.default_timer() - start, (time.perf_counter_ns() - exact) / 1e9
[round((time.time() - wall - it) / 60) for it in passed]"""


@pytest.fixture
def machines(tmp_path, monkeypatch):
    """Each new process runs on a machine of its own. The clocks jump back and forth between them."""
    # Older versions of Linux let only a new process into the namespace, and not a new program.
    links = subprocess.getoutput("unshare --time readlink /proc/self/ns/time /proc/self/ns/time_for_children").splitlines()
    if len(links) != 2 or links[0] != links[1]:
        pytest.skip("this needs a namespace for time")
    offsets = itertools.chain((900_000, 1_000), itertools.count(2_000_000, 1_000))

    def child(host, **options):
        (python := tmp_path / host).write_text(f'#!/bin/sh\nexec unshare --time --monotonic {next(offsets)} {sys.executable} "$@"')
        python.chmod(0o755)
        return Child(host, python=str(python), **options)

    monkeypatch.setattr(moving_module, "Child", child)


def test_a_timer_goes_on_across_machines(machines):
    with moving() as session:
        session.run(START)
        for change in (session.move, session.crash, session.move, session.move):
            change()
            assert session.run(ERRORS) == "[0, 0, 0]"
        assert session.run("print(now, now is time.perf_counter)") == "<built-in function perf_counter> True"
        assert complaints(session) == []


@pytest.mark.parametrize(("clock", "env"), [("monotonic", {}), ("perf_counter", {"NBOS_SCANNER": "off"})])
def test_the_user_is_told_once_of_a_clock_that_cannot_be_set(machines, clock, env):
    with moving(**env) as session:
        session.run(f"import time; start = time.{clock}()")
        session.move()
        session.run("time.time()")
        assert complaints(session) == []
        session.run(f"time.{clock}() - start", f"time.{clock}()")
        assert len(complaints(session)) == 1 and f"time.{clock}() has another zero" in session.notices[-1]


def test_the_clocks_of_one_machine_stay_as_they_are():
    with moving() as session:
        session.run(START + "; time.monotonic()")
        session.crash()
        before, readings, after = time.monotonic(), eval(session.run("now(), time.monotonic()")), time.monotonic()
        assert before < min(readings) and max(readings) < after and complaints(session) == []
