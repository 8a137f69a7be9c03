"""Large containers travel in units, or without the scanner in segments: a small change sends little, and nothing is lost by it."""

from __future__ import annotations

import random
import select
from collections.abc import Iterator
from pathlib import Path

import pytest
from replica import Child, Manifest, Result, Store

ROWS = "rows = [{'a': i, 'b': f'row {i:040}', 'tags': [i]} for i in range(30_000)]"


class Session:
    """An executor whose cells are committed, and what a crash right after a cell leaves of them."""

    def __init__(self, scanner: str = "") -> None:
        self.manifest, self.scanner, self._children = Manifest(), scanner, []
        self.here = self._start()

    def _start(self) -> Child:
        own = {"fork": False, "more_env": {"NBOS_SCANNER": self.scanner}} if self.scanner else {}
        self._children.append(Child(f"h{len(self._children) + 1}", deadline=180, **own).ready())
        return self._children[-1]

    def run(self, code: str) -> Result:
        result = self.here.execute(code)
        assert result.status == "ok" and "NB0" not in result.stderr, (code, result.evalue, result.stderr)
        self.manifest.take(result, self.here.host)
        return result

    def rebuilt(self) -> Child:
        """A process that has what was committed with the cells so far."""
        assert self.manifest.restore(self._start()) == []
        return self._children[-1]

    def after_a_crash(self, code: str) -> str:
        result = self.rebuilt().execute(code)
        assert result.status == "ok", (result.ename, result.evalue)
        return result.text.strip()

    def end(self) -> None:
        for child in self._children:
            child.end()


@pytest.fixture(params=["", pytest.param("off", marks=pytest.mark.heavy)], ids=["scanner", "python"])
def session(request: pytest.FixtureRequest) -> Iterator[Session]:
    made = Session(request.param)
    yield made
    made.end()


def sent(result: Result) -> int:
    return len(result.body) + sum(len(Store.chunks[name]) for name in result.chunks)


@pytest.mark.parametrize(
    "make,changes",
    [
        (
            ROWS,
            ["rows.append({'a': 0})", "rows[20_000]['x'] = 1", "rows.insert(0, 5)", "del rows[9000:9003]", "rows[15_000]['tags'] += [1]"],
        ),
        ("rows = [f'{i:070}' for i in range(30_000)]", ["rows.append('x')", "rows.pop(0); rows.append('y')", "rows[5000] = None"]),
        ("rows = {f'{i:070}': [i] for i in range(30_000)}", ["rows['new'] = 1", "del rows[f'{9000:070}']", "rows[f'{3:070}'].append(1)"]),
        ("import collections; rows = collections.Counter({f'{i:070}': i for i in range(30_000)})", ["rows[f'{9000:070}'] += 1"]),
        (
            "import dataclasses\n@dataclasses.dataclass\nclass P:\n    n: int\n    s: str\n"
            "rows = [P(i, f'{i:0200}') for i in range(10_000)]",
            ["rows[7000].n += 1"],
        ),
        (
            "import pandas as pd; rows = pd.DataFrame({'s': pd.Series([f'{i:070}' for i in range(30_000)], dtype=object)})",
            ["rows.loc[20_000, 's'] = 'x'", "rows['c'] = True"],
        ),
    ],
    ids=["rows", "texts", "dictionary", "counter", "instances", "frame"],
)
@pytest.mark.heavy
def test_a_small_change_sends_a_small_delta_also_after_a_move(session: Session, make: str, changes: list[str]) -> None:
    assert sent(session.run(make)) > 1_900_000
    for change in changes:
        assert sent(session.run(change)) < 400_000, change
    show = "import zlib; print(zlib.crc32(repr(rows.to_dict() if hasattr(rows, 'iloc') else rows).encode()), type(rows))"
    expected = session.run(show).text
    session.here = session.rebuilt()
    assert session.run(show).text == expected
    assert sent(session.run(changes[-1])) < 400_000


def test_what_items_share_stays_shared(session: Session) -> None:
    session.run("""
import collections, datetime, decimal, math, weakref, numpy as np
class P: pass
config, text = {'rate': 1}, 'long' * 100_000
rows = [{'a': i, 'config': config, 'text': text, 'pair': (i, [i])} for i in range(3000)]
rows[10]['self'], rows[11]['other'], rows[2999]['far'] = rows, rows[12], rows[0]['pair']
holder = [rows[2000]['pair'][1]]
things = [P() for _ in range(3000)]
weak, names = weakref.ref(things[300]), vars(things[2500])
day = datetime.datetime(2020, 1, 1, tzinfo=datetime.timezone.utc)
values = [(day, decimal.Decimal(i), np.float32(i), bytearray(2), {i}) for i in range(3000)]
gaps = [np.nan if i % 2 else float(i) for i in range(3000)]
table = {**dict.fromkeys(range(3000)), math.nan: 1, things[0]: 2}
lists = collections.defaultdict(list, {i: [i] for i in range(3000)})
cells = np.empty(3000, object); cells[:] = [[i] * (i % 3) for i in range(3000)]
view, cell = cells[5:], cells[7]
mixed = [[i] for i in range(3000)] + [np.arange(3), len]
""")
    checks = """[
        rows[0]['config'] is rows[2999]['config'] is config, rows[0]['text'] is rows[2999]['text'], rows[10]['self'] is rows,
        rows[11]['other'] is rows[12], rows[2999]['far'][1] is rows[0]['pair'][1], holder[0] is rows[2000]['pair'][1],
        weak() is things[300], names is vars(things[2500]), type(things[9]) is P,
        values[2999] == (day, 2999, 2999, bytearray(2), {2999}),
        type(values[5][2]) is np.float32, gaps.count(np.nan) == 1500, table[math.nan] == 1, table[things[0]] == 2,
        lists['new'] == [], view[2] is cell is cells[7], view.base is cells, mixed[-1] is len, mixed[-2].sum() == 3]"""
    assert session.after_a_crash(f"print([number for number, holds in enumerate({checks}) if not holds])") == "[]"


def test_a_look_keeps_no_item_alive(session: Session) -> None:
    session.run(
        "import gc, weakref; gc.disable()\nclass P: pass\nrows = [[i] for i in range(50_000)] + [P()]; weak = weakref.ref(rows[-1])"
    )
    session.run("len(rows)")
    assert session.run("del rows; print(weak())").text == "None\n"


@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.heavy), pytest.param(3, marks=pytest.mark.heavy)])
def test_any_order_of_reads_writes_and_crashes_leaves_what_one_process_has(session: Session, seed: int) -> None:
    chance = random.Random(seed)
    make = "rows = [{'a': i, 'tags': [[i]], 'b': f'{i:050}'} for i in range(8000)]; kept = []; a = b = c = rows[0]"
    cells = [
        *("{x} = rows[{n}]", "{x} = rows[{n}]['tags']", "{x} = rows[{n}]['tags'][0]", "{x} = rows[{n}:{n} + 3]", "{x} = ({y}, rows[{n}])"),
        *("{x} = {y}", "{x} = [{n}]", "{x} = {n}", "{x} = [kept, rows[{n}]]", "kept.append({x})", "kept = []", "del rows[{n}]"),
        *("rows[{n}]['tags'].append({x})", "rows.insert({n}, {{'tags': [[]]}})", "rows[{n}] = dict(rows[{n}])", "rows.reverse()"),
    ]
    # The shape of all that the variables lead to: each list and dictionary has a number, in the order of a walk.
    shape = """def shape(*work):
    import zlib
    work, seen, found = list(work), {}, []
    while work:
        it = work.pop()
        if type(it) in (list, dict):
            found.append((seen.get(id(it)), len(it)))
            if id(it) in seen: continue
            seen[id(it)] = len(seen)
        work += it.items() if type(it) is dict else it if type(it) in (list, tuple) else found.append(it) or ()
    return zlib.crc32(repr(found).encode())"""
    names: dict[str, object] = {}
    done = []

    def run(code: str) -> None:
        done.append(code)
        exec(code, names)
        session.run(code)

    run(shape)
    run(make)
    for _ in range(3):
        for _ in range(15):
            run(chance.choice(cells).format(x=chance.choice("abc"), y=chance.choice("abc"), n=chance.randrange(7000)))
        run(f"a = rows[{chance.randrange(7000)}]['tags']")
        session.here = session.rebuilt()
        assert session.run("print(shape(rows, kept, a, b, c))").text == f"{eval('shape(rows, kept, a, b, c)', names)}\n", done[2:]


@pytest.mark.heavy
@pytest.mark.parametrize("session", ["off"], indirect=True)
def test_a_standby_loads_only_the_segments_that_changed_until_a_cell_has_run_there(session: Session, tmp_path: Path) -> None:
    standby, manifest, log = session.rebuilt(), session.manifest, tmp_path / "loads"
    spy = "from nbos_kernel.objects import survey; own = survey.loads\n"
    spy += f"survey.loads = lambda *it: open({str(log)!r}, 'a').write('.') and own(*it)"
    assert standby.execute(f"exec({spy!r}, {{}})").status == "ok"

    def loads(code: str) -> int:
        log.write_text("")
        session.run(code)
        assert manifest.follow(standby) == []
        return len(log.read_text())

    whole = loads("rows = [[0] * 20 for _ in range(50_000)]")  # most segments have the same bytes
    assert whole > 10
    assert loads("rows = [[i, f'{i:080}'] for i in range(20_000)]") > 10
    assert loads("first = rows[9000]") == 1  # the row is not private any more
    assert loads("first.append(1); rows.append([])") <= 2
    # The session never gets this change.
    assert standby.execute("rows[15_000].clear(); print(first is rows[9000], len(first))").text == "True 3\n"
    assert loads("rows.pop()") > 10
    assert loads("rows = [[0] * 20 for _ in range(50_000)]") == whole
    loads("rows.append([])")
    assert standby.execute("print(len(set(map(id, rows))))").text == "50001\n"


@pytest.mark.heavy
def test_an_interrupt_stops_the_sending_of_segments_and_a_full_pass_makes_up_for_it(session: Session) -> None:
    child = session.here
    request = child.client.execute("rows = [f'{i:01000}' for i in range(40_000)]")
    assert select.select([child.side], [], [], 180)[0]  # the first chunk; nothing reads it, so the process waits
    child.interrupt()
    result = child.result(request)
    assert sent(result) < 20_000_000 and "interrupted" in result.delta["pinned"][0]["why"]
    session.manifest.take(result, child.host)
    session.manifest.barrier(child)
    assert session.after_a_crash("print(sum(map(int, rows)))") == str(sum(range(40_000)))
