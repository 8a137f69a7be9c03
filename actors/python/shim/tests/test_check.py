"""A copy is tried in another process before the session moves, and while the kernel rests. One that is wrong is pinned, with a notice."""

from __future__ import annotations

import json
import os
import signal
from contextlib import contextmanager
from pathlib import Path

import pytest
from beside import MOVE, check_beside_plain, with_library
from moving import moving
from saving import EAGER

LIBRARY = """
import copy, ctypes, functools, os, time

# A destructor keeps nbos from copying these without their hooks.
class Mortal:
    def __del__(self): pass

class Rounds(Mortal):
    def __init__(self, value): self._value = value
    def get(self): return self._value
    def add(self, more): self._value += more
    def __reduce__(self): return Rounds, (float(round(self._value)),)

class Detaches(Mortal):
    def __init__(self, rows): self.rows = rows
    def __reduce__(self): return Detaches, (list(self.rows),)

class Turns(Mortal):
    def __reduce__(self): return Rounds, (0,)

class OnlyHere:
    def __init__(self, data=None): self.pid, self.data = os.getpid(), data
    def __setstate__(self, state):
        if state["pid"] != os.getpid(): raise LookupError("no such handle")

class Crashes:
    def __reduce__(self): return ctypes.string_at, (8,)

class Plain:
    def __init__(self, value): self.value = value

class Honest:
    def __init__(self, data): self.data, self._memo, self.address = data, {}, id(self)
    @functools.cached_property
    def _total(self): return float(self.data.sum())
    def use(self): self._memo[1] = self._total
    def __reduce__(self): return make_honest, (self.data, float(self.data[-1]))

def make_honest(data, last):
    if data[-1] != last: raise ValueError("damaged")
    return Honest(data)

class Cached(Mortal):
    instances = {}
    def __reduce__(self): return cached, (self.root,)

def cached(root):
    made = Cached.instances.setdefault(key := f"{root} {os.getpid()}", Cached())
    vars(made).update({"root": root, "_key": key, "_mode": "r", **vars(made)})
    return made

class Forgets(Mortal):
    def __init__(self): self._formats, self._numbers, self._handlers = {}, {}, {}
    def __reduce__(self): return forgetting, ()
    def show(self, form):
        if form not in self._formats: self._formats[form] = lambda value: format(value, form)
        return self._formats[form](1.5)
    def number(self, word):
        if word not in self._numbers: self._numbers[word] = len(self._numbers)
        return self._numbers[word]
    def listen(self, name, handler): self._handlers[name] = handler

def forgetting():
    return Forgets()

class Waits:
    def __reduce__(self): return wait, ()

def wait():
    with open("gate") as gate: gate.read()
    return Waits()
"""


@contextmanager
def checked(tmp_path, **env):
    site = tmp_path / "site-packages"
    site.mkdir()
    (site / "shady.py").write_text(LIBRARY)
    with moving(NBOS_CHECK="on", **env) as session:
        session.run(f"import sys; sys.path.append({str(site)!r})", "import shady")
        yield session


def unchecked(session):
    record = session.manifest.groups.get("@check.waiting")
    return json.loads(record[2]).get("variables", []) if record else []


def rest(session):
    """Takes what the idle kernel sends, until all is checked."""
    while unchecked(session):
        session.here.frame("delta")
        session.manifest._take(session.here.found, session.here.host)
        session.here.found = []


def examiners(child):
    return [int(it) for it in Path(f"/proc/{child.pid}/task/{child.pid}/children").read_text().split()]


def test_a_move_pins_each_wrong_copy_and_the_next_cell_says_why(tmp_path):
    with checked(tmp_path) as session:
        session.run(
            "rounded = shady.Rounds(1.5); alias = rounded; nested = {'k': [shady.Plain(shady.Rounds(0.5))]}; turned = shady.Turns()",
            "rows = [1]; table = shady.Detaches(rows); handle = shady.OnlyHere(); crash = shady.Crashes()",
            "whole = shady.Rounds(2.0); plain = shady.Plain([3])",
        )
        session.manifest.barrier(session.here)
        assert session.pinned() == ["alias", "crash", "handle", "nested", "rounded", "table", "turned"] and not unchecked(session)
        assert session.manifest.restore(session.there) == []
        home, session.here = session.here, session.there
        assert session.run("whole.get(), plain.value, rows") == "(2.0, [3], [1])"
        told = "\n".join(session.notices)
        for words in (
            "'rounded' would be wrong on another host, and stays on h1: rounded._value is here 1.5 and there 2.0",
            "nested['k'][0].value._value is here 0.5",
            "table.rows is here the same object as rows",
            "handle cannot be made there: LookupError: no such handle",
            "its copy crashes Python with SIGSEGV",
            "turned is here object shady.Turns and there object shady.Rounds",
        ):
            assert told.count(words) == 1, told
        assert session.touches("rounded.get()") == ["alias", "rounded"] and session.attempt("rounded.get()").ename == "PinnedError"
        assert len(session.notices) == 7 and home.execute("rounded.get()").text == "1.5"


def test_a_change_that_the_hook_hides_is_found_and_a_mended_value_moves_again(tmp_path):
    with checked(tmp_path) as session:
        session.run("total = shady.Rounds(2.0)")
        session.move()
        session.run("total.add(0.25)")
        session.manifest.barrier(session.here)
        assert session.pinned() == ["total"]
        session.run("total.add(0.75)")
        session.move()
        assert session.pinned() == [] and session.run("total.get()") == "3.0"


def test_the_resting_kernel_tells_early_and_a_crash_then_gives_no_wrong_value(tmp_path):
    with checked(tmp_path) as session:
        session.run("bad = shady.Rounds(1.5); good = shady.Plain(1); numbers = [1]")
        assert unchecked(session) == ["bad", "good"]
        rest(session)
        assert session.pinned() == ["bad"]
        session.crash()
        assert session.run("good.value") == "1" and "variable 'bad'" in session.notices[0]
        assert "NB0905" in session.attempt("bad.get()").evalue


def test_plain_data_and_what_has_passed_need_no_trial_in_any_process(tmp_path):
    with checked(tmp_path) as session:
        session.run("import collections\nclass Own: pass\nown = [Own(), collections.deque([1]), lambda: 1]")
        session.manifest.barrier(session.here)
        assert examiners(session.here) == []
        session.run("first = shady.Plain(1); hooked = shady.Rounds(2.0)")
        session.move()
        assert len(examiners(session.there)) == 1
        session.run("second = shady.Plain(hooked.get())")
        assert "second" not in unchecked(session)
        session.move()
        assert examiners(session.there) == [] and session.notices == []


@pytest.mark.heavy
def test_large_memory_is_left_out_unless_the_copy_needs_it(tmp_path):
    with checked(tmp_path) as session:
        session.run("import numpy as np; honest = shady.Honest(np.ones(9 << 20)); honest.use(); lost = shady.OnlyHere(np.ones(9 << 20))")
        session.move()
        assert session.pinned() == ["lost"] and session.run("int(honest._total) >> 20") == "9"


def test_cells_and_interrupts_go_on_beside_a_trial_and_a_lost_examiner_is_told(tmp_path):
    with checked(tmp_path) as session:
        gate = Path(session.directory, "gate")
        os.mkfifo(gate)
        session.run("slow = shady.Waits()")
        session.here.send({"t": "scrub", "id": 9})
        with gate.open("w"):
            result = session.attempt("import os, time; os.killpg(0, 2); time.sleep(600)")
            assert result.ename == "KeyboardInterrupt" and unchecked(session) == ["slow"] and "@work" not in session.manifest.groups
            (examiner,) = examiners(session.here)
            os.killpg(examiner, signal.SIGKILL)
            answer = session.here.frame()
        assert answer[0]["scrub"] == 9
        session.manifest._take([*session.here.found, answer], "h1")
        session.here.found = []
        gate.unlink()
        gate.touch()
        session.move()
        session.run("pass", "pass")
        assert session.notices == [
            "nbos: NB0905: the copies of 'slow' were not checked before the session came here: the process for the check has ended"
        ]


def test_a_trial_in_the_background_leaves_all_cores_to_a_cell(tmp_path):
    with checked(tmp_path) as session:
        gate = Path(session.directory, "gate")
        os.mkfifo(gate)
        session.run("import os; slow = shady.Waits()")
        with gate.open("w"):
            (examiner,) = examiners(session.here)
            (fork,) = map(int, Path(f"/proc/{examiner}/task/{examiner}/children").read_text().split())
            assert session.run(f"[os.sched_getscheduler(it) for it in {examiner, fork}]") == str([os.SCHED_IDLE] * 2)
            if os.geteuid() == 0:
                assert os.sched_getscheduler(examiner) == os.sched_getscheduler(fork) == os.SCHED_OTHER
        rest(session)
        assert session.notices == session.pinned() == []


def test_a_crash_before_the_check_is_told(tmp_path):
    with checked(tmp_path) as session:
        session.run("bad = shady.Rounds(1.5); plain = shady.Plain(1)")
        session.crash()
        session.run("pass", "pass")
        assert len(session.notices) == 1 and "the copies of 'bad' were not checked" in session.notices[0] and not unchecked(session)


WITHOUT_RULES = {
    "sklearn": (
        "from sklearn import datasets, ensemble, neighbors, svm, utils; X, y = datasets.load_iris(return_X_y=True)\n"
        "forest = ensemble.RandomForestClassifier(3).fit(X, y); near = neighbors.KDTree(X.copy()); svc = svm.SVC().fit(X, y)\n"
        "bunch = utils.Bunch(a=[1])",
        ["forest.predict_proba(X).round(3).tolist()", "near.query(X[:3])", "svc.decision_function(X[:3])", "bunch.a"],
    ),
    "scipy": (
        "from scipy import interpolate, sparse, spatial, stats; tree = spatial.KDTree(X.copy()); matrix = sparse.csr_array(X)\n"
        "spline = interpolate.CubicSpline([0, 1, 2], [0, 1, 8]); law = stats.norm(1, 2)",
        ["tree.query(X[5])", "matrix.sum(0)", "spline(1.5)", "law.cdf(2)"],
    ),
    "plotly": (
        "import plotly.graph_objects as go; figure = go.Figure(go.Bar(y=[1, 2])); bar = figure.data[0]; alone = go.Scatter(x=[1])",
        ["figure.data[0] is bar", "figure.data[0].y", "alone.x"],
    ),
}


@pytest.mark.heavy
def test_without_our_rules_for_three_libraries_a_move_gives_right_values_or_a_notice(tmp_path):
    with checked(tmp_path, NBOS_WITHOUT_KINDS=",".join(WITHOUT_RULES)) as session:
        session.run(*(cell for cell, _ in WITHOUT_RULES.values()))
        right = {probe: session.run(f"print({probe})") for _, probes in WITHOUT_RULES.values() for probe in probes}
        session.move()
        staying = {probe: session.touches(probe) for probe in right}
        moved = {probe: session.run(f"print({probe})") for probe in right if not staying[probe]}
        assert moved.items() <= right.items() and len(moved) >= 7
        assert all(f"'{name}'" in "".join(session.notices) for names in staying.values() for name in names)


def test_a_copy_of_another_class_with_the_same_name_is_wrong(tmp_path):
    (site := tmp_path / "site-packages").mkdir()
    (site / "units.py").write_text(
        "def load(): return Length()\nclass Length:\n    def __del__(self): pass\n    def __reduce__(self): return load, ()\n"
        "def own(): return type('Length', (Length,), {})()"
    )
    with moving(NBOS_CHECK="on") as session:
        session.run(f"import sys; sys.path.append({str(site)!r})", "import units; usual, own = units.Length(), units.own()")
        session.move()
        assert session.pinned() == ["own"]


def test_a_training_that_is_to_yield_pins_a_copy_that_has_become_wrong(tmp_path):
    with checked(tmp_path) as session:
        session.run(EAGER, "import nbos_kernel; total = shady.Rounds(2.0)")
        session.here.fates = ["yields", "yields"]
        session.run("for more in nbos_kernel.steps([0.25, 0], resume=True): total.add(more)")
        pinned = [[it["name"] for it in deltas[-1][0]["pinned"]] for _, deltas in session.here.saves[:3]]
        first, second, again = (point["place"] for point, _ in session.here.saves[:3])
        assert pinned == [[], [], ["total"]] and first != second == again
        assert len(session.notices) == 1 and "total._value is here 2.25 and there 2.0" in session.notices[0]


AGENTS = """
import functools, weakref
class Cell:
    def __init__(self, number): self.number = number
    @functools.cached_property
    def _cache(self): return -self.number
    def __getstate__(self): return {"number": self.number}
class Agent:
    def __init__(self, number): self.cell, self.number = Cell(number), number; self.cell._cache
class Small:
    __slots__ = ("number",)
    def __init__(self, number): self.number = number
class Model:
    def __init__(self):
        self.agents = [Agent(it) for it in range(30)]
        self.weak = weakref.WeakKeyDictionary({it: [] for it in self.agents})
        self.sets = set(self.agents), weakref.WeakSet(self.agents), set(map(Small, range(30)))
    def __getstate__(self): return vars(self)
"""


def test_the_order_of_addresses_is_no_difference(tmp_path):
    show = "[it.number for it in model.weak], [sorted(it.number for it in one) for one in model.sets]"
    check_beside_plain([with_library(tmp_path, AGENTS), "model = lib.Model()", MOVE, show])


def test_code_that_a_hook_leaves_in_the_compiled_part_pins_its_object():
    making = """
import kiwisolver, weakref
class Unknown(kiwisolver.Variable):
    def __reduce__(self): return Unknown, (self.name(),)
class Owner:
    def told(self): pass
class Keeps(Unknown):
    def __reduce__(self): return Keeps, (self.name(), self.context())
owner, seen = Owner(), []
bare, function, method, builtin = Unknown('a'), Unknown('b'), Unknown('c'), Unknown('d')
kept = Keeps('e', [lambda: 5])
"""
    listening = (
        "function.setContext({'on': [lambda: 1]}); method.setContext(weakref.WeakMethod(owner.told)); builtin.setContext(seen.append)"
    )
    with moving(NBOS_CHECK="on") as session:
        session.run(making)
        session.move()
        assert session.pinned() == []
        session.run(listening)
        session.move()
        assert session.pinned() == ["builtin", "function", "method"]
        assert session.run("bare.name(), kept.context()[0]()") == "('a', 5)"
        assert "function<references to <lambda>> is missing there" in "".join(session.notices)


def test_the_key_of_an_object_in_its_class_s_cache_may_differ_and_no_other_text(tmp_path):
    with checked(tmp_path) as session:
        session.run("usual, changed = shady.cached('a'), shady.cached('b'); changed._mode = 'w'")
        session.move()
        assert session.pinned() == ["changed"] and session.run("usual is shady.cached('a')") == "True"


def test_only_a_table_of_functions_that_are_made_on_demand_may_be_empty_in_a_copy(tmp_path):
    with checked(tmp_path) as session:
        session.run("shown, counted, heard = (shady.Forgets() for _ in 'abc')")
        session.run("shown.show('.1f'); counted.number('a'); heard.listen('a', shady.wait)")
        session.manifest.barrier(session.here)
        assert session.pinned() == ["counted", "heard"]


REGISTRIES = """
class Amount:
    def __init__(self, value): self.value = value
    def __reduce__(self): return load, (self.value,)
    def plus(self, other): return self.value + other.value if self.registry is other.registry else "different registries"
class Registry:
    def __init__(self): self.Amount = type("Amount", (Amount,), {"registry": self, "__module__": __name__})
USUAL = Registry()
def load(value): return USUAL.Amount(value)
"""


def test_a_copy_keeps_its_class_among_those_that_a_library_makes_under_one_name(tmp_path):
    made = "units = lib.Registry(); amount = units.Amount(1)"
    check_beside_plain([with_library(tmp_path, REGISTRIES), made, MOVE, "amount.plus(units.Amount(2)), amount.registry is units"])


SCORES = """
class Forgets:
    def __init__(self): self.marks = [1]
    def __del__(self): pass
    def __reduce__(self): return Forgets, (), {"marks": []}
class Score:
    def __init__(self, part): self._parts = [part]
    def __eq__(self, other): return True
    def __hash__(self): return 0
class Counts:
    def __init__(self, number): self.number = number
    def __del__(self): pass
    def __reduce__(self): return Counts, (self.number + (1 << 20),)
class Rounds(__import__("datetime").timedelta):
    def __del__(self): pass
    def __reduce__(self): return Rounds, (self.days,)
"""


@pytest.mark.parametrize(
    "making",
    [
        "a = lib.Score(lib.Forgets()); x = [[[[a._parts[0]]]]]",
        "x = lib.Counts((1 << 46) + 16)",
        "x = lib.Counts(1 << 33)",
        "x = lib.Rounds(1, 5)",
    ],
    ids=["also below a cache", "like a high address", "like a low address", "content of the base"],
)
def test_a_difference_is_not_excused(tmp_path, making):
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, SCORES), making)
        session.move()
        assert "x" in session.pinned()


ZONES = """
_made = {}
class Zone:
    def __reduce__(self): return zone, (self.name,)
def zone(name, hours=0):
    if name not in _made:
        _made[name] = type("Zone", (Zone,), {"name": name, "offsets": [hours], "__module__": __name__})()
    return _made[name]
"""


def test_a_class_that_a_library_makes_again_from_data_pins_nothing(tmp_path):
    check_beside_plain([with_library(tmp_path, ZONES), "it = lib.zone('a')", MOVE, "it is lib.zone('a'), it.offsets"])


@pytest.mark.heavy
def test_a_class_that_a_library_makes_again_from_other_data_is_noticed(tmp_path):
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, ZONES), "it = lib.zone('a', 2)")
        session.move()
        assert session.pinned() == ["it"] or session.run("it.offsets") == "[2]"
