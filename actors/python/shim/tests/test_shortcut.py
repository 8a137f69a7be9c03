"""Later parts of a figure take shortcuts in the walk and in the pickler, which must find all that the long way finds."""

import math
import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain
from matplotlib.figure import Figure
from moving import moving
from test_segments import sent

from nbos_kernel.internal.encode import pickler  # noqa: F401 - it registers the kinds
from nbos_kernel.internal.groups.walk import Walker
from nbos_kernel.internal.kinds import shortcut
from nbos_kernel.objects.singletons import Singletons

BARS = "import math, sys, matplotlib.pyplot as plt; ax = plt.gca(); ax.bar(range(40), 1); plt.close(); bar = lambda: ax.patches[20]"
TIMES = "import pandas as pd; times = pd.date_range('2020', periods=2000); "
# Each has a cell, and an expression to compare.
CASES = {
    "a list of a variable": ("log = []; bar().data = {'a': (log,)}", "log.append(1), bar().data"),
    "a record": ("rows = [[n] for n in range(9000)]; bar().data = [rows[5]]", "rows[5].append(1), bar().data"),
    "its dictionary": ("own = vars(bar())", "own.update(n=len(own)), bar().n == own['n']"),
    "by name": ("bar().data = [math.nan, sys.path]", "math.nan in bar().data, bar().data[1] is sys.path"),
    "a set": ("bar().data = [set(range(0, 400, 8)) - {16}]", "bar().data"),
    "a class of the notebook": ("class C: n = 1\nbar().data = [C()]", "type(bar().data[0]) is C"),
    "periods": (TIMES + "pd.Series(1, times).plot(ax=ax.twiny());", "ax.figure.axes[1].lines[0].get_xdata()[1500:1502]"),
    "dates": (TIMES + "ax.twiny().plot(times.date, times.day);", "ax.figure.axes[1].lines[0].get_xdata()[1500:1502]"),
    "times in a zone": (TIMES + "bar().data = times.tz_localize('Europe/Oslo').to_pydatetime()", "bar().data[200] - bar().data[0]"),
    "one other among times": (TIMES + "a = bar().data = times.to_numpy(object); log = a[99] = []; del a", "bar().data[99] is log"),
    "a changed time": (TIMES + "bar().data = times.to_numpy(object)", "bar().data[9], bar().data.__setitem__(9, times[0])"),
    "a part as a key": ("bar().data = {ax.patches[9]: 1}", "bar().data[ax.patches[9]]"),
}


def walked(figure):
    facts = Walker({}, {id(sys.path): "sys.path"}, Singletons(), {}).variable("figure", figure)
    return set(facts.tokens), facts.types, facts.arrays, facts.calls, facts.weight, facts.by_name, facts.has_sets


@pytest.mark.parametrize("data", [None, [sys.path], {"a": (math.nan,)}, [{1, 2}], [[[n] for n in range(15)] for _ in range(99)]])
def test_the_walk_finds_the_same_facts_without_it(monkeypatch, data):
    axes = (figure := Figure()).subplots(2, 2, sharex=True).flat
    axes[0].bar(range(99), 1)[50].data = data
    figure.colorbar(axes[1].imshow([[1, 2]]))
    axes[2].legend(axes[2].plot([1, 2], "o-"), ["line"])
    axes[3].boxplot([1, 2, 9])
    figure.draw_without_rendering()
    quickly = walked(figure)
    monkeypatch.setattr(shortcut, "_STEPS", 0)
    assert len(quickly[0]) > 5000 and quickly == walked(figure)


@pytest.mark.parametrize("name", [it if it in ("its dictionary", "periods") else pytest.param(it, marks=pytest.mark.heavy) for it in CASES])
def test_one_part_among_many_keeps_what_it_shares(name):
    cell, shown = CASES[name]
    check_beside_plain([BARS, cell, CRASH, f"print({shown})", CRASH, f"print({shown})", MOVE, f"print({shown})"])


@pytest.mark.heavy
def test_a_change_in_the_records_of_a_part_sends_few_of_them():
    with moving() as session:
        session.run(BARS)
        whole = sent(session.attempt("rows = bar().data = [{'n': n, 'text': str(n)} for n in range(300_000)]"))
        assert sent(session.attempt("rows[9]['n'] = 0")) < whole / 5
