"""Figures that hang from a frame's group cost nothing while a cell uses only the frame, and none of their changes is missed."""

import random
import subprocess
import sys
from pathlib import Path

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_detours import LIBRARY

GRIDS = """
from matplotlib.figure import Figure
class Grid:
    def __init__(self, data):
        self.data, self.figure = data, Figure()
        self.ax = self.figure.subplots()
        self.ax.plot(data["a"].tolist())
        self.ax.styles = [(at, None) for at in range(1500)]
    def __repr__(self): return "grid"
class Peeking(Grid):
    def __getstate__(self): return {**vars(self), "line": self.ax.lines[0]}
class Choosy:
    def __init__(self): self.n = 7
    def __setstate__(self, state):
        assert not __import__("os").path.exists("refuse")
        vars(self).update(state)
def counted(hook):
    def count(figure):
        print("figure", file=open("pickled", "a"), flush=True)
        return hook(figure)
    return count
Figure.__getstate__ = counted(Figure.__getstate__)
"""
FRAME = "import numpy as np, pandas as pd; df = pd.DataFrame({'a': [1.0, 2, 3]})"
# The third cell's grid is only an output.
START = FRAME, "lib.Grid(df)", "g = lib.Grid(df)", "df['b'] = 1"
SHOW = "print([(it.ax.get_title(), it.data is df, it.ax.figure is it.figure, it.data.to_dict()) for it in (g, Out[3])], {})"
TITLE = ".ax.set_title('new');"
# Each has cells, and an expression to compare.
CASES = {
    "variable": ("g" + TITLE, "0"),
    "output": ("_3" + TITLE, "0"),
    "last output": ("_" + TITLE, "0"),
    "Out": ("Out[3]" + TITLE, "0"),
    "function": ("def f(): g" + TITLE, "df.shape; f()", "0"),
    "method": ("class C:\n  def f(s): g" + TITLE, "c = C(); c.df = df", "c.f()", "0"),
    "class attribute": ("class C: it = g", "C.it" + TITLE, "0"),
    "text": ("import cProfile", f'cProfile.run("g{TITLE}", "out"); df.shape', "0"),
    "globals": ("globals()['g']" + TITLE, "0"),
    "through the frame": ("df.attrs['g'] = [g]", "df.attrs.pop('g')[0]" + TITLE, "0"),
    "through an older variable": ("a = [df]; b = [a]", "a.append(g)", "b[0].pop()" + TITLE, "0"),
    "kept by a library": ("lib.keep(lambda g=g: g.ax.set_title('new'))", "df['c'] = 2", "lib.call()", "0"),
    "kept before it was linked": ("a = []; lib.keep(lambda a=a: a[0].set_title('new'))", "a.append(_3.ax)", "lib.call()", "0"),
    "thread": ("import threading; t = threading.Thread(target=g.ax.set_title, args=['new'])", "t.start(); t.join(); del t", "0"),
    "new entry": ("line = g.ax.lines[0]", "line.set_label('x')", "line is g.ax.lines[0], line.get_label()"),
    "list from inside": ("parts = g.ax.containers", "parts.append(1)", "g.ax.containers, parts is g.ax.containers"),
    "array from inside": ("y = g.ax.lines[0].get_ydata()[1:]", "y[0] = 9", "y.fill(8), g.ax.lines[0].get_ydata()"),
    "frame inside": ("g.ax.frame = df", "df['c'] = 2", "g.ax.frame is df"),
    "two become one": ("g.ax.sharex(_3.ax)", "_3.ax.set_xlim(4, 5);", "g.ax.get_xlim(), g.ax._sharex is _3.ax"),
    "large array": ("g.ax.big = np.ones(99_999)", "g.ax.big[5] = 2", "g.ax.big.sum(), g.ax.big.flags, g.ax.big.fill(0)"),
    "not a number": ("g.ax.gaps = [np.nan]", "np.nan in g.ax.gaps"),
    "formatter": ("k = 2; g.ax.xaxis.set_major_formatter(lambda x, _: x * k)", "k = 3", "g.ax.xaxis.get_major_formatter()(2)"),
    "hook that looks inside": ("g = lib.Peeking(df)", "getattr(g, 'line', g.ax.lines[0]) is g.ax.lines[0]"),
    "records": ("g.rows = rows = [[n] for n in range(9000)]", "rows[3].append(1)", "g.rows[3]"),
    "record inside": ("rows = [[n] for n in range(9000)]; g.ax.row = rows[3]", "rows[3].append(1)", "g.ax.row is rows[3], g.ax.row"),
    "among records": ("rows = [[n] for n in range(9000)]; rows[3].append(g.ax)", "rows[3][1].set_title('new');", "rows[3][1] is g.ax"),
    "another frame": ("df = df.dropna()", "g.data['c'] = 2", "0"),
    "fewer entries": ("fig = lib.Figure(); axes = fig.subplots(2, 2); df.attrs['a'] = [axes]", "del fig", "len(axes[0, 0].figure.axes)"),
    "colour bar": ("g.bar = g.figure.colorbar(g.ax.imshow([[1, 2]]))", "g.bar.mappable.set_clim(0, 9), g.bar.vmax"),
    "long list from inside": ("styles = g.ax.styles", "styles[3] = []", "styles is g.ax.styles, styles[:5]"),
    "records inside": ("rows = [[n] for n in range(9000)]", "g.ax.rows = rows[::2]", "rows[2].append(1)", "g.ax.rows[1] is rows[2]"),
    "objects inside": ("a = np.array([{} for _ in range(9000)])", "g.ax.a = a[5:]", "a[5][1] = 2", "g.ax.a[0], g.ax.a.base is a"),
    "named map": ("import matplotlib.cm as cm; im = g.ax.imshow([[1]], cm.Reds)", "m = im.cmap", "m.set_gamma(3)", "im.cmap is m, m(0.4)"),
    "let go": ("import gc, weakref; w = weakref.ref(g.figure)", "g = _3; gc.collect(); print(w())", "0"),
}
QUICK = ("through the frame", "large array")


@pytest.mark.parametrize("name", [it if it in QUICK else pytest.param(it, marks=pytest.mark.heavy) for it in CASES])
def test_a_change_of_a_figure_survives_a_crash(tmp_path, name):
    *cells, more = CASES[name]
    library = with_library(tmp_path, LIBRARY + GRIDS)
    check_beside_plain([library, *START, *cells, "df['z'] = 0", CRASH, SHOW.format(more), "df['y'] = 0", MOVE, SHOW.format(more)])


def test_a_cell_on_the_frame_reads_no_figure(tmp_path):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY + GRIDS), *START, "open('pickled', 'w').close()")
        session.run("df.head()", "df['c'] = df.a * 2", "x = df.drop(columns='a')", "df = df.dropna()", "df.shape")
        assert session.run("print(open('pickled').read())") == ""
        assert "figure" in session.run("g.ax.get_title();", "print(open('pickled').read())")


def test_a_figure_in_an_output_is_read_once_when_its_names_get_other_values(tmp_path):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY + GRIDS), "fig = lib.Figure(); ax = fig.subplots(); ax.plot([1, 2])")
        assert session.run("open('pickled', 'w').close(); fig = ax = None", "print(open('pickled').read())") == "figure"
        session.crash()
        assert session.run("print(Out[2][0].get_ydata())") == "[1 2]"


@pytest.mark.heavy
def test_a_pin_inside_a_figure_has_the_name_of_its_variable(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY + GRIDS), *START, "import socket; g.ax.peer = socket.socket()", "df['c'] = 2")
        assert session.pinned() == ["g"]


@pytest.mark.heavy
def test_a_figure_that_one_host_cannot_load_comes_back(tmp_path):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY + GRIDS), *START, "g.ax.more = lib.Choosy(), np.ones(99_999)")
        session.run("open('refuse', 'w').close()")
        session.move()
        assert session.attempt("g.ax.more[0].n").reply["ename"] == "PinnedError"
        session.run("import os; os.remove('refuse'); df['c'] = 2")
        session.crash()
        assert session.run("print(g.ax.more[0].n, g.ax.more[1].fill(2), g.ax.figure is g.figure, g.data.c[0])") == "7 None True 2"


@pytest.mark.heavy
def test_a_figure_whose_capture_was_interrupted_is_sent_later(tmp_path):
    hook = """
class Slow:
    def __getstate__(self):
        import os, signal
        if os.path.exists("once"): os.remove("once"), signal.raise_signal(signal.SIGINT)
        return {}
"""
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY + GRIDS + hook), *START)
        session.attempt("open('once', 'w').close(); g.ax.more = lib.Slow(); g" + TITLE)
        assert "NB0906" in "".join(session.notices)
        session.run("df['c'] = 2")
        session.crash()
        assert session.run("print(g.ax.get_title(), g.data.c[0])") == "new 2"


STEPS = [
    "{g} = lib.Grid({f})",
    "{g} = {h}",
    "{g}.ax.set_title('{n}');",
    "{g}.ax.other = {h}.ax",
    "{g}.ax.other = None",
    "{g}.data = {f}",
    "{f}['b'] = {n}",
    "{f}.loc[0, 'a'] = {n}",
    "{f} = {g}.data[['a']]",
    "box.append({g}.ax)",
    "box and box.pop(0).set_title('{n}');",
    "ax = {g}.ax",
    "ax.set_title('{n}');",
    "import gc; gc.collect();",
]
STATE = """grids = g0, g1, g2; axes = [ax, *box, *(it.ax for it in grids), *(getattr(it.ax, 'other', None) or ax for it in grids)]
print([(axes.index(it), it.get_title()) for it in axes], [(it.data is df, it.data is df2, it.data.to_dict()) for it in grids])
del grids, axes"""


@pytest.mark.parametrize("seed", [pytest.param(it, marks=[pytest.mark.heavy] * (it > 0)) for it in range(6)])
def test_a_standby_follows_random_changes(tmp_path, seed):
    pick, grids = random.Random(seed).choice, ["g0", "g1", "g2"]
    steps = [with_library(tmp_path, LIBRARY + GRIDS), FRAME, "df2, box = df.copy(), []; g0, g1, g2 = map(lib.Grid, [df] * 3); ax = g0.ax"]
    for _ in range(3 if seed else 1):
        steps += [pick(STEPS).format(g=pick(grids), h=pick(grids), f=pick(["df", "df2"]), n=n) for n in range(20)]
        steps += [CRASH, STATE]
    check_beside_plain(steps)


def test_a_process_that_only_loads_knows_islands():
    code = "import nbos_kernel.internal.apply.apply, sys; sys.modules['nbos_kernel.rebuild'].island"
    subprocess.run([sys.executable, "-c", code], check=True, cwd=Path(__file__).parents[1])
