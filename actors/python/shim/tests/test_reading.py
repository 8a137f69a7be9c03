"""A cell that only reads a large object does not wait for Python to walk it. One that looks like a read and writes loses nothing."""

from __future__ import annotations

import importlib.util
import re
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from test_segments import ROWS, Session, sent

from nbos_kernel.internal.apply.checkout import IF_NEEDED

needs_torch = pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")

# Writes down the variables of each walk and whether a cell waited for it, and how much Python has done for the cell.
SPY = """
from nbos_kernel.internal.detect.look import Look
def spy(walk):
    def noted(look, *arguments):
        found = walk(look, *arguments)
        facts = dict.fromkeys(arguments[0].members, arguments[0].facts) if walk.__name__ == '_same_shape' else arguments[1].facts
        with open(%r, 'a') as file:
            file.writelines(f'{"idle" if look._give_way else "cell"}:{name}\\n' for name in facts)
            if not look._give_way and any(it.cuts or len(it.tokens) > 1500 for it in facts.values()): file.write('slowly\\n')
        return found
    return noted
Look._same_shape, Look._walk_all = spy(Look._same_shape), spy(Look._walk_all)
"""
MODEL = """
import torch
from torch import nn
model = nn.Sequential(nn.Linear(2048, 2048), nn.BatchNorm1d(2048), nn.Linear(2048, 2048), *(nn.Identity() for _ in range(60))).eval()
x = torch.rand(4, 2048)
"""


class Watched(Session):
    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.folder, self._log = folder / "site-packages", folder / "looks"
        self.folder.mkdir()
        (self.folder / "spy.py").write_text(SPY % str(self._log))
        # The spy runs as an installed file, because the patches of the user's own code would travel.
        self.run(f"import runpy, sys; sys.path.append({str(self.folder)!r}); runpy.run_path({str(self.folder / 'spy.py')!r});")

    def looks(self) -> set[str]:
        """The looks since the last call."""
        found = set(self._log.read_text().split()) if self._log.exists() else set()
        self._log.write_text("")
        return found

    def reads(self, code: str, most: int = 50_000) -> None:
        self.looks()
        assert sent(self.run(code)) < most, code
        assert "slowly" not in self.looks(), code

    def until_idle_pass(self, name: str) -> set[str]:
        """The looks up to the idle kernel's next one at a variable."""
        found, end = set[str](), time.monotonic() + 30
        while f"idle:{name}" not in found:
            assert time.monotonic() < end
            time.sleep(0.02)
            found = set(self._log.read_text().split())
        return found


@pytest.fixture
def session(tmp_path: Path) -> Iterator[Watched]:
    made = Watched(tmp_path)
    yield made
    made.end()


def test_reads_of_containers_are_spared_and_their_aliases_survive_a_crash(session: Watched) -> None:
    session.run(ROWS)
    session.run("import json, random")
    for code in (
        *("rows[0]", "len(rows)", "print(rows[5]['a'])", "first = rows[0]", "first = rows[20_000]", "tags = first['tags']", "rows[:3]"),
        *("some = [r['tags'] for r in rows[100:130]]", "for r in rows[:2]: print(r.get('a'))", "print(json.dumps(random.choice(rows)))"),
        *("gone = rows[1]", "gone = 1", "whole = rows"),
    ):
        session.reads(code)
    assert sent(session.run("last = rows[-1]")) < 50_000
    checks = "_4 is rows[0], first is rows[20_000], tags is first['tags'], some[29] is rows[129]['tags'], r is rows[1], whole is rows, gone"
    assert session.after_a_crash(f"print({checks}, last is rows[-1])") == "True True True True True True 1 True"
    session.run("tags.append('written through an alias')")
    session.reads("first = rows[3]")
    assert session.after_a_crash("print(rows[20_000]['tags'], first is rows[3])") == "[20000, 'written through an alias'] True"


@pytest.mark.heavy
def test_reads_of_arrays_frames_and_instances_are_spared(session: Watched) -> None:
    session.run("""
import dataclasses, numpy as np, pandas as pd
arr = np.zeros(4_000_000)
df = pd.DataFrame({'a': np.arange(60_000), 's': pd.Series([f'{i:020}' for i in range(60_000)], dtype=object)})
@dataclasses.dataclass
class Point:
    n: int
    def move(self): self.n += 1
points = [Point(i) for i in range(20_000)]
class Holder:
    def __init__(self, texts): self.texts = texts
    def __getitem__(self, at): return self.texts.pop(at)
texts = [f'{i:020}' for i in range(60_000)]; holder = Holder(texts)
""")
    cells = {
        "arr": ["arr.mean()", "np.std(arr)", "part = arr[5:10]"],
        "df": ["df.head()", "df.describe()", "df.shape", "df.index", "df.iloc[5]", "df[df.a < 3].s.str.len()"]
        if _copies_on_write()
        else [],
        "points": ["points[7].n", "point = points[7]", "points[:2]"],
        "texts": ["texts[0]"],
    }
    for reads in cells.values():
        for code in reads:
            session.reads(code)
    assert session.after_a_crash("part[0] = 1; print(arr[5], point is points[7])") == "1.0 True"


def _copies_on_write() -> bool:
    from nbos_kernel.kinds.pandas import copy_on_write

    return copy_on_write()


def test_the_idle_kernel_looks_again_only_after_a_cell_that_may_have_written(session: Watched) -> None:
    session.run("small = [[]]; " + ROWS)
    session.run("last = [[]]")
    session.looks()
    session.reads("rows[0]")
    session.until_idle_pass("last")
    session.looks()
    session.reads("rows[1]")
    assert "idle:rows" not in session.until_idle_pass("last")
    session.run("sys.getrecursionlimit()")
    session.until_idle_pass("rows")


def test_the_pass_before_an_undo_looks_at_a_large_group_only_after_a_cell_that_may_have_written(session: Watched) -> None:
    def is_looked_at(code: str | None) -> bool:
        session.looks()
        if code is not None:
            session.run(code)
        session.here.send({"t": "scrub", "id": IF_NEEDED})
        session.here.frame()
        return not session.looks().isdisjoint({"cell:rows", "idle:rows"})

    session.run("small = [[]]; " + ROWS)
    assert is_looked_at("sys.getrecursionlimit()")
    session.run("rows[0]")
    assert not is_looked_at(None), "the cell has just looked at it"
    assert is_looked_at("small.append(sys.getrecursionlimit())")


@pytest.mark.heavy
def test_the_question_for_a_gpu_takes_the_last_look_for_an_answer(session: Watched) -> None:
    def why(code: str) -> str | None:
        session.here.send({"t": "touches", "id": 1, "code": code, "of": []})
        found: str | None = session.here.frame()[0]["gpu"]["why"]
        return found

    session.run("import ctypes; rows = [[[[i]]] for i in range(200_000)]")
    assert why("rows[0]") is None, "these are too many to look through in time"
    session.run("rows[100_000] = ctypes.c_int(1)")
    assert why("rows[0]") is not None


LARGE = "[[i] for i in range(20_000)]"
WIDE = "{i: {j: [j] for j in range(40)} for i in range(40)}"
# Each entry has a setup, a cell that looks like a read, and an expression that is true only after its write.
WRITERS = {
    "defaultdict": (f"import collections; it = collections.defaultdict(list, enumerate({LARGE}))", "it['new']", "'new' in it"),
    "defaultdict in a row": (f"import collections; it = {LARGE}; it[9] = collections.defaultdict(int)", "it[9][1]", "it[9] == {1: 0}"),
    "small defaultdicts": (f"import collections; it = {WIDE}; it[3] = collections.defaultdict(int)", "it[3][1]", "it[3] == {1: 0}"),
    "property": (
        "class A:\n    @property\n    def next(self): self.n += 1\nit = [A() for _ in range(20_000)]\nfor a in it: a.n = 0",
        "it[5].next",
        "it[5].n == 1",
    ),
    "property of another variable": (
        f"it = {LARGE}\nclass B:\n    size = property(lambda _: it.pop())\nb = B()",
        "b.size",
        "len(it) == 19_999",
    ),
    "__getitem__": (f"class C:\n    def __getitem__(self, rows): rows[7].clear()\nc, it = C(), {LARGE}", "c[it]", "it[7] == []"),
    "__repr__": (
        f"class D:\n    def __repr__(self): self.all[0][0].append(1); return 'd'\nit = D(); it.all = {WIDE}",
        "print(it)",
        "it.all[0][0] == [0, 1]",
    ),
    "cache": (
        f"import functools\nclass E:\n    @functools.cached_property\n    def size(self): return 5\nit = E(); it.all = {WIDE}",
        "it.size",
        "'size' in vars(it)",
    ),
    "renamed key": (
        f"class F:\n    @property\n    def p(self): self.d['b'] = self.d.pop('a')\nit = F(); it.d, it.all = {{'a': 1}}, {WIDE}",
        "it.p",
        "it.d == {'b': 1}",
    ),
    "method as a key": (f"it = {LARGE}", "sorted([1], key=it.append)", "it[-1] == 1"),
    "lambda": (f"it = {LARGE}", "sorted(it[:1], key=lambda row: row.pop())", "it[0] == []"),
    "builtin of the notebook": (f"it = {LARGE}\ndef ascii(rows): rows.pop()", "ascii(it)", "len(it) == 19_999"),
    "iterator": (f"it = {LARGE}; steps = iter(it)", "sum(len(row) for row in steps)", "list(steps) == []"),
    "out": ("import numpy as np; it = np.ones(4_000_000); two = np.full((2, 4), 2.0)", "two.sum(0, None, it[:4])", "it[0] == 4"),
    "view": ("import numpy as np; it = np.ones(4_000_000); view = it[::2]", "np.sqrt(view + 3, view)", "it[0] == 2"),
    "inplace": (
        "import numpy as np, pandas as pd; it = pd.DataFrame({'a': np.full(4_000_000, np.nan)})",
        "it.fillna(1, inplace=True);",
        "it.a.sum() == 4_000_000",
    ),
    "format": (
        "import functools\nclass G:\n    split = functools.cached_property(lambda _: 1)\nit = [G() for _ in range(20_000)]",
        "print('{0.split}'.format(it[3]))",
        "'split' in vars(it[3])",
    ),
    "text": ("import cProfile; it = np.zeros(4_000_000)\ndef train(): it[9] += 1", "cProfile.run('train()')", "it[9] == 1"),
    "text in a variable": (f"it = {LARGE}; command = 'it.pop()'", "cProfile.run(command)", "len(it) == 19_999"),
    "text in a function": (f"it = {LARGE}\ndef timed(): cProfile.run('it[5] = 0')", "timed()", "it[5] == 0"),
    "command": (f"it = {LARGE}", "!echo {it.pop()}", "len(it) == 19_999"),
    "query": (
        "it = collections.defaultdict(int, zip(range(20_000), range(20_000))); few = pd.DataFrame({'a': [1]})",
        "few.query('a > @it[-1]');",
        "-1 in it",
    ),
    "callback": (f"import keeper; it = {LARGE}\ndef step(): it.pop()\nkeeper.keep(step)", "keeper.call()", "len(it) == 19_999"),
    "callback without a name": (f"it = {LARGE}; keeper.keep(lambda: it.pop())", "keeper.call()", "len(it) == 19_999"),
    "callback in a comprehension": (f"it = {LARGE}; [keeper.keep(lambda: it.pop()) for _ in 'a']", "keeper.call()", "len(it) == 19_999"),
    "method as a callback": (f"it = {LARGE}; keeper.keep(it.pop)", "keeper.call()", "len(it) == 19_999"),
    "formatter": (
        f"it = {LARGE}; get_ipython().display_formatter.formatters['text/html'].for_type(list, lambda row: row.append(1))",
        "it[5]",
        "it[5] == [5, 1]",
    ),
}


def test_a_cell_that_looks_like_a_read_and_writes_has_the_change_in_its_own_delta(session: Watched) -> None:
    (session.folder / "keeper.py").write_text("import queue\nkeep = (_q := queue.SimpleQueue()).put\ndef call(): _q.get()()")
    for number, (make, cell, holds) in enumerate(WRITERS.values()):
        own = [_renamed(it, number) for it in (make, cell, holds)]
        session.run(own[0])
        assert session.run(f"print({own[2]})" if "steps" not in holds else "print(False)").text == "False\n", holds
        result = session.run(own[1])
        assert any(f"it{number}" in group["names"] for group in result.delta["groups"]), cell
    checks = ", ".join(f"{name!r}: {_renamed(it[2], number)}" for number, (name, it) in enumerate(WRITERS.items()))
    assert session.after_a_crash(f"print([name for name, holds in {{{checks}}}.items() if not holds])") == "[]"


def test_functions_that_no_library_holds_put_nothing_in_reach(session: Watched) -> None:
    session.run("import json, heapq; " + ROWS)
    session.run("def size(): return len(rows)\nclass K:\n    def size(self): return len(rows)")
    session.run("def size(): return len(rows) + 1\nheapq.nlargest(1, [len(rows) for _ in 'a'], key=lambda _: len(rows))")
    session.run("def wrong(items): return items[0]['missing'], rows")
    assert session.here.execute("json.dumps(sorted('a', key=lambda _: wrong(rows)))").status == "error"
    session.run("json.dumps(1);")
    session.looks()
    session.run("json.dumps('rows of a table (all)')")
    assert "cell:rows" not in session.looks()


def _renamed(code: str, number: int) -> str:
    return re.sub(r"\bit\b", f"it{number}", code)


@needs_torch
@pytest.mark.heavy
def test_an_inference_is_spared_and_its_outputs_survive_a_crash(session: Watched) -> None:
    session.run(MODEL)
    session.looks()
    session.run("with torch.no_grad(): y = model(x)")
    assert "cell:model" not in session.looks(), "its seal holds"
    for code in (
        *("with torch.no_grad(): y = model(x)", "out = model(x)", "out = model(x * 2)", "model", "layer = model[0]"),
        *("with torch.inference_mode(): print(model(x).argmax(1))", "row = model[2].weight.detach()[3]"),
    ):
        session.reads(code, 400_000)
    total = session.run("print(float(out.detach().sum()))").text.strip()
    check = "row.zero_(); print(float(out.detach().sum()), layer is model[0], float(model[2].weight[3].detach().abs().sum()))"
    assert session.after_a_crash(check) == f"{total} True 0.0"
    assert "out" in session.manifest.pinned
    session.run("out.sum().backward()")
    assert session.after_a_crash("print(model[0].weight.grad.shape)") == "torch.Size([2048, 2048])"


@needs_torch
@pytest.mark.heavy
def test_an_inference_that_writes_loses_nothing(session: Watched) -> None:
    (session.folder / "sly.py").write_text("def bump(module, _): module.weight.data[0, 0] += 1")
    session.run(MODEL + "\nimport sly\nwith torch.no_grad(): model[0].weight.zero_()")
    state = "print(float(model[0].weight.detach().sum()), float(model[1].running_mean.sum()), getattr(model, 'seen', None) is not None)"

    def is_in_own_delta(*cells: str) -> None:
        before = session.run(state).text
        for cell in cells:
            result = session.run(cell)
        assert any("model" in group["names"] for group in result.delta["groups"]), cells
        assert session.run(state).text != before

    is_in_own_delta("model.train();", "with torch.no_grad(): y = model(x)")
    statistics = "model[1].running_mean, model[1].running_var"
    is_in_own_delta("model.eval();", f"y = torch.nn.functional.batch_norm(x, {statistics}, training=True)")
    is_in_own_delta("model[0].weight.data.add_(1);")
    is_in_own_delta("def raw(): model[0].weight.data[0, 0] = 7", "raw()")
    is_in_own_delta("def through(): view[0] += 1", "view = model[0].weight.detach()[1]", "through()")
    is_in_own_delta("view = model[0].weight.data", "through()")
    is_in_own_delta("handle = model.register_forward_hook(lambda m, _, y: setattr(m, 'seen', y.detach()))", "y = model(x).detach()")
    assert session.after_a_crash(state) == session.run(state).text.strip()

    # A library writes a large tensor behind its version counter.
    session.run("y = None; handle.remove(); model[0].register_forward_pre_hook(sly.bump);")
    is_in_own_delta("with torch.no_grad(): y = model(x)")
    is_in_own_delta("with torch.no_grad(): y = model(x)")
    assert session.after_a_crash("print(float(model[0].weight[0, 0].detach()))") == "10.0"


def test_a_call_into_a_module_of_the_user_pickles_none_of_its_code(session: Watched, tmp_path: Path) -> None:
    (tmp_path / "shapes.py").write_text("import re\nWORD = re.compile('a')\nclass Box:\n    def size(self): return 1\nBOXES = [Box()]")
    session.run(f"sys.path.append({str(tmp_path)!r}); import shapes")
    session.looks()
    session.run("box = shapes.Box(); print(box.size())")
    assert [it for it in session.looks() if it.startswith(("cell:@place:module:", "cell:@class:"))] == []
    assert "unchanged  your modules" in session.run("%nbos why").text
    session.run("shapes.BOXES.append(box)")
    assert session.after_a_crash("print(shapes.BOXES[1] is box)") == "True"


def test_a_class_with_many_objects_is_sealed_and_no_change_of_it_is_lost(session: Watched) -> None:
    session.run("class C:\n  table = [[bytearray(1) for _ in range(50)] for _ in range(50)]\n  def get(self, n=1): return n\nit = C()")
    session.reads("len(it.table)")
    session.reads("other = C()")
    changes = {
        "it.table[1][1][0] = 2": "C.table[1][1][0]",
        "C.get.__defaults__ = (2,)": "it.get()",
        "type(it).more = 2": "C.more",
        "C.get.__code__ = (lambda self, n: 4 - n).__code__": "it.get(1) - 1",
    }
    for change, asked in changes.items():
        session.run(change)
        assert session.after_a_crash(f"print({asked})") == "2", change


@pytest.mark.skipif(not hasattr(sqlite3.Connection, "serialize"), reason="a database in memory travels from Python 3.11 on")
def test_a_query_does_not_write_out_its_database_in_memory(session: Watched) -> None:
    session.run("import sqlite3; db = sqlite3.connect(':memory:'); db.execute('create table t as select randomblob(9000000)');")
    session.run("len(db.execute('select * from t').fetchall())")
    session.looks()
    session.run("len(db.execute('select * from t').fetchall())")
    assert "cell:db" not in session.looks()
