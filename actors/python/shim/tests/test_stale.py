"""A capture that fails for a passing reason leaves the last stored version in place, and the next one that works makes up for it."""

from __future__ import annotations

import json
import random
from pathlib import Path

import pytest
from test_segments import Session, session  # noqa: F401

# ruff: noqa: F811

# While the file exists, an object of this class cannot be captured.
FRAGILE = """
import os, signal, socket
class Fragile:
    def __init__(self):
        self.socket = socket.socket()  # makes its hooks count
    def __reduce__(self):
        if os.path.exists({flag!r}):
            {failure}
        return Fragile, (), {{"bytes": bytes(100_000)}}
    def __repr__(self):
        return "F"
"""
NO_MEMORY = "raise MemoryError"
INTERRUPT = "os.remove({flag!r}); signal.raise_signal(signal.SIGINT)"


def prepare(session: Session, flag: Path, failure: str = NO_MEMORY) -> None:
    session.run(FRAGILE.format(flag=str(flag), failure=failure.format(flag=str(flag))))


def run(session: Session, code: str) -> tuple[dict[str, int], str]:
    """The stale variables after a cell, and its notices."""
    result = session.here.execute(code)
    assert result.status == "ok", result.evalue
    session.manifest.take(result, session.here.host)
    start = bytes(result.body).rfind(b'{"variables"')
    return json.loads(bytes(result.body[start:]))["variables"] if start >= 0 else {}, result.stderr


@pytest.mark.parametrize(
    "failure,change,stale,healed",
    [
        (INTERRUPT, "rows.append(2)", "first rows", "rows[2] == 2 and first is rows[1]"),
        (NO_MEMORY, "rows.append(2); del first", "first rows", "rows[2] == 2 and 'first' not in dir()"),
        (NO_MEMORY, "rows.append(other); first = 0", "first other rows", "rows[2] is other and first == 0"),
        (INTERRUPT, "new = rows; del rows, first", "first new rows", "len(new) == 2 and 'rows' not in dir()"),
        (NO_MEMORY, "class C: held = rows\nother.append(C())", "first other rows C", "other[1].held is rows"),
    ],
)
def test_the_stored_version_stays_with_its_aliases(session, tmp_path, failure, change, stale, healed):
    flag = tmp_path / "fails"
    prepare(session, flag, failure)
    session.run("rows = [Fragile(), [1]]; first = rows[1]; other = [7]; n = 0")
    named, said = run(session, f"{change}\nn = 1; open({str(flag)!r}, 'w').close()")
    assert named == dict.fromkeys(stale.split(), 3)
    assert ("NB0906" if failure == INTERRUPT else "short of memory") in said
    assert session.after_a_crash("print(rows, first is rows[1], other, n)") == "[F, [1]] True [7] 1"
    flag.unlink(missing_ok=True)
    session.manifest.barrier(session.here)
    assert session.after_a_crash(f"print({healed})") == "True"
    assert run(session, "pass") == ({}, "")


@pytest.mark.parametrize("spare", [15, *(pytest.param(it, marks=pytest.mark.heavy) for it in (2, 5, 9, 25))])
def test_a_set_outlives_a_real_lack_of_memory(session, spare):
    session.run("import re, resource; s = {f'text {i:040}' for i in range(400_000)}")
    used = "int(re.search(r'VmData:\\s+(\\d+)', open('/proc/self/status').read())[1]) << 10"
    named, _ = run(session, f"s.add('x'); resource.setrlimit(resource.RLIMIT_DATA, (({used}) + ({spare} << 20), -1))")
    assert session.after_a_crash("print(len(s))") == ("400000" if "s" in named else "400001")


@pytest.mark.parametrize("seed", [0, *(pytest.param(it, marks=pytest.mark.heavy) for it in range(1, 8))])
def test_a_variable_is_right_or_is_named(session, tmp_path, seed):
    chance, flag = random.Random(seed), tmp_path / "fails"
    prepare(session, flag)
    show = "import json; print(json.dumps({k: repr(v) for k, v in globals().items() if k in 'abcde'}))"
    changes = ["{0} = [{2}]", "{0} = [Fragile()]", "{0}.append({2})", "{0}.append({1})", "{0} = {1}", "del {0}", "{0}.clear()"]
    session.run("a, b, c, d, e = [Fragile()], [], [], [], []")
    for number in range(60):
        fails = number % 10 >= 4 and number < 59
        flag.touch() if fails else flag.unlink(missing_ok=True)
        code = "; ".join(chance.choice(changes).format(*chance.sample("abcde", 2), number) for _ in range(2))
        named, _ = run(session, f"try: {code}\nexcept NameError: pass")
        if number % 20 == 19:
            if not fails:
                session.manifest.barrier(session.here)
                named = {}
            stored, result = json.loads(session.after_a_crash(show)), session.here.execute(show)
            session.manifest.take(result, session.here.host)
            live = json.loads(result.text)
            assert {name for name in "abcde" if stored.get(name) != live.get(name)} <= set(named), (stored, live)
