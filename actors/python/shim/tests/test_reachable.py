"""A call of a library costs a look at the parts that libraries can reach, and no such part is missed."""

import gc
import weakref
from types import SimpleNamespace

import pytest
from beside import with_library
from moving import moving
from test_detours import LIBRARY
from test_scanner import INSTANCES, LISTS, SEEDS, TABLES, Graph, Pair, Plain

from nbos_kernel.internal.groups.groups import Group
from nbos_kernel.internal.groups.walk import Facts
from nbos_kernel.internal.reach import reachable

np = pytest.importorskip("numpy")
MUTABLE = (*INSTANCES, *LISTS, *TABLES, set, np.ndarray)


def below(roots):
    """The addresses of the mutable objects to which these lead."""
    found, work = {}, list(roots)
    for it in work:
        if id(it) not in found and type(it) in (*MUTABLE, tuple, Pair, frozenset, weakref.ref):
            found[id(it)] = it
            work += [*it, it.base] if type(it) is np.ndarray else [it()] if type(it) is weakref.ref else gc.get_referents(it)
    return {key for key, it in found.items() if type(it) in MUTABLE}


def parts_of(graph):
    gc.collect()
    facts, session = Facts(), SimpleNamespace(namespace=vars(graph), codec=SimpleNamespace(by_name={}))
    facts.tokens = list(below([graph.root]))
    return reachable.parts(session, Group("root", ("root",), facts), [graph.root], has_slow_hooks=False)


def add_detours(graph):
    column, target = np.empty(2, object), Plain()
    column[0], column[1], target.a = graph.pick(), graph.new(), graph.pick()
    graph.root[0] += column[1:], target, [weakref.ref(target)]
    return graph.chance.choice((column, weakref.ref(target, print), weakref.ref(target), graph.root[0][-1], None))


@pytest.mark.parametrize("seed", SEEDS)
def test_the_parts_lead_to_just_what_others_can_reach_of_a_random_graph(seed):
    graph, sizes = Graph(seed, 10), set()
    for step in range(30):
        for _ in range(5):
            graph.change()
        held = [add_detours(graph), *(graph.pick() for _ in range(step % 3))]
        assert below(parts_of(graph)) == below(held), step
        sizes.add(len(below(held)))
    assert len(sizes) > 3


# Each has a cell that makes `it`, a part for the library, the library's change of that part, and the changed value.
FRAME = "import pandas as pd; it = pd.DataFrame({'a': [[0] for _ in range(5000)], 'b': 0.0})"
FIGURE = "from matplotlib.figure import Figure; it = Figure(); it.add_subplot().plot([0]); it.text(0, 0, '0');"
VECTORS = "import numpy as np; it = {at: np.zeros(3) for at in range(5000)}"
CASES = {
    "a list in a frame": (FRAME, "it.a[9]", "part[0] = 7", "it.a[9][0]"),
    "a column of objects": (FRAME, "it.a.values", "part[9][0] = 7", "it.a[9][0]"),
    "a column of numbers": (FRAME, "it.b.values", "part.base.flat[0] = 7", "it.b[0]"),
    "the labels of a frame": (FRAME, "it.columns", "part.name = 7", "it.columns.name"),
    "the notes of a frame": (FRAME, "it.attrs", "part[0] = 7", "it.attrs[0]"),
    "a frame by a weak reference": (FRAME, "lib.weakref.ref(it)", "part()['c'] = 7", "it.c[0]"),
    "a text in a figure": (FIGURE, "it.texts[0]", "part.set_text('7')", "it.texts[0].get_text()"),
    "a font": (FIGURE, "it.texts[0].get_fontproperties()", "part.set_size(7)", "it.texts[0].get_size()"),
    "a transform": (FIGURE, "it.bbox_inches", "part.x1 = 7", "it.get_figwidth()"),
    "a view": (VECTORS, "it[9][1:]", "part[0] = 7", "it[9][1]"),
    "an address": (VECTORS, "it[9].__array_interface__['data'][0]", "ctypes.c_double.from_address(part).value = 7", "it[9][0]"),
}
RUNS = LIBRARY + "def run(): exec(open('change').read(), {'ctypes': ctypes, 'part': _kept.get()})"


@pytest.mark.parametrize("name", [it if it == "a list in a frame" else pytest.param(it, marks=pytest.mark.heavy) for it in CASES])
def test_only_a_change_of_a_kept_part_costs_a_look_and_survives_a_crash(tmp_path, name):
    making, part, change, value = CASES[name]
    with moving() as session:
        with open(f"{session.directory}/change", "w") as file:
            file.write(change)
        session.run(with_library(tmp_path, RUNS), making, f"lib.keep({part})", "lib.notify()")
        assert "it (only the parts that a library can reach)" in session.run("lib.notify()", "%nbos why")
        session.run("lib.run()")
        session.crash()
        assert session.run(f"print(int({value}))") == "7"


def test_a_watched_part_ends_with_its_variable(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), VECTORS, "lib.set_level(len(it))")
        assert "only the parts" in session.run("lib.notify()", "%nbos why")
        assert session.run("print(lib.weakref.ref(it.pop(1))())") == "None"


def test_an_attribute_does_not_lead_to_the_variable_of_that_name(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "train = [[at] for at in range(5000)]")
        session.run("class Net:\n  def train(self): pass\n  def fit(self): self.train()\nnet = Net()")
        assert "train" not in session.run("net.fit(); net.train()", "%nbos why")
        assert "train" in session.run("net.train(), len(train)", "%nbos why")


@pytest.mark.heavy
@pytest.mark.parametrize(
    "making,cell",
    [
        ("import __main__ as this", "this.rows[9][0] = 7"),
        ("this = [sys.modules[__name__]]\ndef change(): this[0].rows[9][0] = 7", "change()"),
        ("class This: pass\nthis = This(); this.__dict__ = globals()", "this.rows[9][0] = 7"),
        ("", "sys.modules[__name__].rows[9][0] = 7"),
        ("def change():\n  class It:\n    rows[9][0] = 7", "change()"),
        ("def change(it):\n  if it: " + ", ".join(f"it.a{at}" for at in range(200)) + "\n  rows[9][0] = 7", "change(0)"),
    ],
)
def test_an_attribute_of_the_namespace_is_a_variable(tmp_path, making, cell):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), making, "rows = [[0] for _ in range(5000)]", cell)
        session.crash()
        assert session.run("rows[9]") == "[7]"


def test_the_report_has_the_time_before_the_code():
    with moving() as session:
        session.run("import json; rows = [[it] for it in range(2000)]")
        last = session.run("json.dumps(rows);", "%nbos why").splitlines()[-1]
        assert "earlier state" in last and float(last.split()[2].replace(",", "")) > 0
