"""Graphs of many objects in real kernels: a cell costs what it changes, and a crash right after it loses nothing."""

from __future__ import annotations

import lzma
import pickle
from pathlib import Path

import pytest
from replica import Store
from test_reading import Watched, session  # noqa: F401
from test_segments import ROWS, Session, sent

# ruff: noqa: F811 - the fixture is imported


def fails(session: Session, checks: list[str]) -> str:
    return session.after_a_crash(f"print([it for it in {checks!r} if not eval(it)])")


def test_slices_shuffles_and_indexes_cost_their_references(session: Watched) -> None:
    session.run("import random; " + ROWS)
    session.reads("train, test = rows[:25_000], rows[25_000:]", 6 * 30_000)
    session.reads("random.shuffle(train)", 6 * 30_000)
    session.reads("index = {row['a']: row for row in rows}", 9 * 30_000)
    session.reads("train[7]['x'] = 1", 250_000)
    session.reads("del rows", 250_000)
    assert fails(session, ["index[train[7]['a']] is train[7]", "train[7]['x'] == 1", "test[0] is index[25_000]"]) == "[]"
    session.here = session.rebuilt()
    assert sent(session.run("len(train)")) < 50_000
    report = session.run("%nbos why").text
    assert "index, test, train (the cell's code leads to it)" in report.splitlines()[1], report


def test_a_cyclic_graph_of_a_library_without_a_large_container_is_scanned(session: Watched) -> None:
    (session.folder / "forest.py").write_text("""
class Node:
    __slots__ = ('parent', 'children', '__mark', '__dict__')
    def __init__(self, parent, depth):
        self.parent, self.__mark, self.empty = parent, depth, EMPTY
        self.children = [Node(self, depth - 1) for _ in range(4 if depth else 0)]
class Empty: pass
EMPTY = Empty()
""")
    assert sent(session.run("import forest; tree = forest.Node(None, 7)")) > 1_000_000
    session.reads("tree.children[1].children[2].label = 'x'", 400_000)
    session.run("branch = tree.children[1].children[2]")
    checks = ["branch.parent.parent is tree", "branch.label == 'x'", "branch._Node__mark == 5", "branch.empty is forest.EMPTY"]
    assert fails(session, checks) == "[]"


def test_small_arrays_and_views_keep_their_memory_in_common(session: Watched) -> None:
    session.run("""
import numpy as np
images = [(np.full((8, 8), i, 'f4'), i) for i in range(9000)]
table = np.arange(40_000.).reshape(2000, 20); vectors = dict(enumerate(table))
odd = [np.array(1), np.zeros(0), np.arange(6).reshape(2, 3).T[::-1], np.array(['ab']), np.zeros(2, 'M8[s]'), np.array([[], 1], object)]
odd += [np.zeros(2, 'i1,f8'), np.ones((2, 3), order='F'), np.arange(3, dtype='>i2'), np.broadcast_to(np.arange(2), (3, 2)), *range(1000)]
odd[0].flags.writeable = False
""")
    session.reads("first, row = images[0][0], images[5][0][1]")
    session.reads("images[8000][0][3, 3] = -1", 250_000)
    session.reads("images[9][0].resize(64)", 250_000)
    show = "print([(it, it.strides, it.flags.writeable, it.flags.owndata) for it in odd[:10]])"
    assert session.after_a_crash(show) == session.run(show).text.strip()
    checks = ["first is images[0][0]", "row.base is images[5][0]", "images[8000][0].min() == -1", "images[9][0].shape == (64,)"]
    assert fails(session, [*checks, "np.shares_memory(vectors[7], table[7])", "vectors[7][0] == 140"]) == "[]"


def test_queues_and_tries_are_scanned(session: Watched) -> None:
    session.run(
        ROWS
        + """
import collections
queue, cache = collections.deque(rows, 30_000), collections.OrderedDict(enumerate(rows))
def branch(): return collections.defaultdict(branch)
trie = branch()
for i in range(20_000): trie[i % 10][i % 100][i % 1000][i]
"""
    )
    session.reads("queue.append(rows[5]); cache.move_to_end(7)", 600_000)
    session.reads("trie[3]['new'];", 250_000)
    checks = ["queue[-1] is rows[5]", "queue[0] is rows[1]", "queue.maxlen == 30_000", "cache.popitem()[1] is rows[7]", "'new' in trie[3]"]
    assert fails(session, checks) == "[]"


def test_an_element_of_a_column_is_replaced_by_another_at_its_address(session: Watched) -> None:
    session.run("import numpy as np; column = np.array([i + 0.5 for i in range(50_000)], object)")
    for at in (0, 25_000, 49_999):
        session.reads("len(column)")
        session.run(f"for _ in range(2): column[{at}] += 1")
        assert session.after_a_crash(f"print(column[{at}])") == str(at + 2.5)


def test_writes_at_the_borders_of_a_long_arrays_chunks_are_found(session: Watched) -> None:
    session.run("import numpy as np; table = np.full((400_000, 3), 'a', object, order='F'); table[5, 2] = []")
    for at in (0, 2**19 - 1, 2**19, 2**20, 1_199_999):
        session.reads(f"table.T.flat[{at}] = {at}", 3 << 20)
    session.run("table[5, 2].append(1)")
    assert session.after_a_crash("print(table.T[table.T != 'a'].tolist())") == str([0, 2**19 - 1, 2**19, [1], 2**20, 1_199_999])


# Each has a setup, a cell, and an expression that is true only after it.
HARD = {
    "an equal object of another variable": ("a = [[1] for _ in range(2000)]; b = [1]", "a[5] = b", "a[5] is b"),
    "two heaps meet": ("a = [[1] for _ in range(2000)]; b = [[1] for _ in range(2000)]", "a[5] = b[6]", "a[5] is b[6]"),
    "an alias in a class": ("a = [[i] for i in range(2000)]\nclass K: pass", "K.row = a[3]", "K.row is a[3]"),
    "a way back into the heap": ("a = [[i] for i in range(2000)]", "a[1] = staticmethod(a.__len__)", "a[1]() == 2000"),
    "keys that hash their content": (
        "import dataclasses\n@dataclasses.dataclass(frozen=True)\nclass K:\n    n: int\na = [K(i) for i in range(2000)]",
        "b = {(it,): it.n for it in a}",
        "b[K(7),] == 7 and next(iter(b))[0] is a[0]",
    ),
    "keys that hash by another variable": (
        "def z(n): return n % width\na, width = {}, 900\nclass K:\n    def __init__(s, n): s.n = n\n    def __hash__(s): return z(s.n)",
        "a = {K(i): [i] for i in range(2000)}",
        "all(a[it] == [it.n] for it in a) and len(a) == 2000",
    ),
    "lambdas of nested tables": (
        "from collections import defaultdict as d; a = d(lambda: d(lambda: 5))\nfor i in range(3000): a[i]",
        "a[7]['x'] += 1; a[8].default_factory.tag = 2; b = a[9].default_factory",
        "(a[7]['x'], a[1]['y'], a[8].default_factory.tag) == (6, 5, 2) and b is a[9].default_factory is not a[1].default_factory",
    ),
    "a time zone of the notebook": (
        "import datetime as d\nclass Z(d.tzinfo): pass\na = [d.datetime(2020, 1, 1)] * 2000",
        "a[9] = d.datetime(2020, 1, 1, tzinfo=Z())",
        "type(a[9].tzinfo) is Z",
    ),
    "a time zone with summer time": (
        "import datetime as d, dateutil.tz; zone = dateutil.tz.tzstr('CET-1CEST'); b = d.datetime(2020, 1, 1, tzinfo=zone); a = []",
        "a += [b + d.timedelta(i) for i in range(2000)]",
        "a[180] - b == d.timedelta(180)",
    ),
    "objects of the process": ("import sys, os; a = [[] for _ in range(2000)]", "a[0] += sys.path, os.environ", "a[0][0] is sys.path"),
    "sealed: compiled state": ("import random; a = [random.Random(1) for _ in range(600)]", "a[9].random();", "a[9].random() > 0.8"),
    "sealed: an order": (
        "from collections import OrderedDict; a = [OrderedDict(x=1, y=1) for _ in range(600)]",
        "a[9].move_to_end('x')",
        "list(a[9]) == ['y', 'x']",
    ),
    "sealed: an equal object": ("a = [bytearray(1) for _ in range(600)]; b = bytearray(1)", "a[9] = b", "a[9] is b"),
    "sealed: a closure": (
        "def make(n=0):\n    def step():\n        nonlocal n; n += 1; return n\n    return step\na = [make() for _ in range(600)]",
        "a[9]();",
        "a[9]() == 2",
    ),
    "sealed: an alias of a segment's item": (
        "a = [[i] for i in range(20_000)]; a[1] = staticmethod(a)",
        "b = a[7000]",
        "b is a[7000]",
    ),
}


@pytest.mark.parametrize("case", HARD)
def test_the_cell_is_safe_at_its_reply(session: Watched, case: str) -> None:
    make, cell, holds = HARD[case]
    for code in (make, "len(a);", cell):
        session.run(code)
    assert fails(session, [holds]) == "[]"


def test_a_pinned_object_costs_only_its_own_place(session: Watched) -> None:
    session.run(ROWS)
    result = session.here.execute("import hashlib; rows[5]['sum'] = hashlib.md5()")
    assert "NB0901: variable 'rows'" in result.stderr
    session.manifest.take(result, "h1")
    assert session.after_a_crash("print(rows[5]['a'], len(rows))") == "5 30000"


@pytest.mark.heavy
def test_hosts_with_and_without_the_scanner_take_turns(session: Watched) -> None:
    session.run(ROWS + "; part = rows[::2]")
    for session.scanner in ("off", "", "no-pages", "off"):
        session.here = session.rebuilt()
        session.run("part[2]['tags'].append(rows[9])")
    assert fails(session, ["len(rows[4]['tags']) == 5", "rows[4]['tags'][4] is rows[9]"]) == "[]"


def test_a_standby_loads_only_the_units_that_changed_until_a_cell_has_run_there(session: Watched) -> None:
    standby, log = session.rebuilt(), session.folder / "loads"
    spy = "from nbos_kernel.internal.objects.loading import Loaded; own = Loaded._run\n"
    spy += f"Loaded._run = lambda *it: (print(len(it[1]), file=open({str(log)!r}, 'a')), own(*it))[1]"
    assert standby.execute(f"exec({spy!r}, {{}})").status == "ok"

    def loads(code: str) -> int:
        log.write_text("")
        session.run(code)
        assert session.manifest.follow(standby) == []
        return sum(map(int, log.read_text().split()))

    whole = loads(ROWS)
    assert loads("first = rows[9000]") < 100
    assert loads("first['x'] = 1; rows.append([])") < whole / 5
    # The session never gets this change.
    assert standby.execute("rows[15_000].clear(); print(first is rows[9000], len(first), len(rows))").text == "True 4 30001\n"
    assert loads("first['y'] = 2") >= whole
    assert standby.execute("print(len(rows[15_000]))").text == "3\n"


def test_no_heap_is_written_beside_nodes_of_an_older_version(session: Watched) -> None:
    client = session.here.client
    request = client.session.msg("execute_request", {"code": ROWS, "silent": False}, metadata={"nbos": {"older_nodes": True}})
    client.shell_channel.send(request)
    old = session.here.result(request["header"]["msg_id"])
    assert b"fill_segments" in old.body and b"heap_node" not in old.body
    assert b"heap_node" in session.run("rows.pop();").body


def test_released_segments_with_an_appendix_load_and_become_a_heap(session: Watched) -> None:
    """The shim of 867f14a wrote the file for ``first = rows[9000]; inner = first[0]; whole = rows``."""
    group, body, chunks = pickle.loads(lzma.decompress(Path(__file__).with_name("released_appendix.xz").read_bytes()))
    Store.chunks.update(chunks)
    session.manifest.groups["rows"] = 0, group, body
    session.here = session.rebuilt()
    assert b"heap_node" in session.run("inner.append(8)").body
    assert fails(session, ["rows[9000] == [[7, 8]]", "first is whole[9000]", "len(rows) == 20_000"]) == "[]"


@pytest.mark.heavy
def test_a_scan_that_is_short_of_memory_keeps_the_process_and_the_stored_value(session: Watched) -> None:
    session.run("import resource; rows = [[0]] * 2000")
    limit = "resource.setrlimit(resource.RLIMIT_AS, ({}, -1))"
    tight = limit.format("int(open('/proc/self/statm').read().split()[0]) * resource.getpagesize() + (4 << 20)")
    result = session.here.execute(f"rows += [[] for _ in range(6_000_000)]; {tight}")
    assert result.status == "ok" and "short of memory" in result.stderr
    session.manifest.take(result, "h1")
    assert session.after_a_crash("print(len(rows))") == "2000"
    session.run(limit.format(-1) + "; del rows[3000:]")
    assert session.after_a_crash("print(len(rows))") == "3000"


@pytest.mark.heavy
def test_the_records_of_a_frame_with_timestamps_are_scanned(session: Watched) -> None:
    session.run("import pandas as pd; times = pd.date_range('2020', periods=9000, freq='7ns', tz='Europe/Berlin')")
    session.run("rows = pd.DataFrame({'t': times, 'gap': pd.NaT, 'none': pd.NA}).to_dict('records'); rows[1]['none'] = pd.NA")
    session.reads("first = rows[1]")
    assert fails(session, ["repr(first['t']) == repr(times[1])", "first['gap'] is pd.NaT", "first['none'] is pd.NA"]) == "[]"


@pytest.mark.heavy
@pytest.mark.parametrize(
    "value",
    [
        "pd.Interval(np.float64(n), n + 0.5)",
        "np.datetime64(n, 'D')",
        "np.complex64(n)",
        "(np.float32(n / 7), np.str_(f'{n}é'), np.uint64(2**64 - 1 - n), datetime.timedelta(n), np.bool_(n % 2), np.float64(-0.0))",
        "range(n)",
        "datetime.datetime.fromtimestamp(n, tz.UTC)",
        "datetime.datetime.fromtimestamp(n, tz.tzoffset('X', 7200))",
        "Word(n)",
    ],
)
def test_records_with_rarer_values_are_scanned(session: Watched, value: str) -> None:
    session.run("import datetime, numpy as np, pandas as pd; from dateutil import tz\nclass Word(str): pass")
    session.run(f"rows = [[{value}] for n in range(9000)]; n = 8000")
    session.reads("first = rows[n]")
    assert fails(session, [f"repr(first) == repr([{value}])", f"type(first[0]) is type({value})", "first is rows[n]"]) == "[]"


HOLDERS = [
    "functools.wraps(len)(functools.partial(len, options))",
    "type('Unhashable', (KeyError,), {'__hash__': None})(options)",
    "(lambda it: lambda: it)(options)",
]


@pytest.mark.parametrize("holder", HOLDERS)
def test_an_outside_object_may_share_a_few_objects_with_the_heap(session: Watched, holder: str) -> None:
    session.run(f"import functools; options = {{'a': [1]}}; rows = [[n, options] for n in range(9000)] + [{holder}]")
    session.reads("first = rows[7]; options['a'].append(2)")
    held = "rows[-1].args[0] if hasattr(rows[-1], 'args') else rows[-1]()"
    assert fails(session, [f"({held}) is first[1] is rows[8000][1] is options", "options == {'a': [1, 2]}"]) == "[]"


def test_a_type_hint_keeps_its_parts(session: Watched) -> None:
    session.run("""
from typing import Annotated, Callable, ParamSpec
P, notes = ParamSpec('P'), []
class Own: pass
fields = [{'hint': [Annotated[int, notes], Callable[P, int], list[P] | Own][i % 3]} for i in range(3000)]
""")
    session.run("notes.append(1)")
    checks = ["fields[0]['hint'].__metadata__[0] is notes", "fields[1]['hint'].__args__[0] is P", "fields[2]['hint'] == list[P] | Own"]
    assert fails(session, checks) == "[]"
