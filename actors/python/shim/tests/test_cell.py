"""The facts of a cell's code."""

from __future__ import annotations

import pytest

from nbos_kernel.internal.analyse.cell import read
from nbos_kernel.internal.analyse.magics import Magic
from nbos_kernel.internal.analyse.plan import Plan


def test_a_cell_has_its_names_targets_and_magics():
    cell = read("np.random.x = model.train(rows)\nitems[0].y = 1\n!ls -l\n%time z = f()")
    assert cell.variables == {"np", "model", "rows", "items", "get_ipython"} and "train" in cell.names
    assert (cell.stores, cell.targets) == ({"x", "y"}, {("np", "random", "x")})
    assert cell.magics == [Magic("system", ("ls -l",)), Magic("time", ("z = f()",))]


def test_all_readers_get_the_same_facts():
    assert read("a = b") is read("a = b")


@pytest.mark.parametrize(
    "source, everything",
    [
        ("model.eval()", False),
        ("files = !ls {folder}", False),
        ("%%capture out\n%timeit -n 3 f(x)", False),
        ("%pip install x", False),
        ("eval(text)", True),
        ("%run other.py", True),
        ("%%time\nexec(text)", True),
        ("%time )", True),
        ("get_ipython().user_ns", True),
        ("get_ipython().run_line_magic(name, '')", True),
        ("shell = get_ipython()\n%pwd", True),
    ],
)
def test_only_dynamic_code_can_touch_everything(source, everything):
    (plan := Plan()).add_source(source)
    assert plan.everything == everything


def test_a_plan_has_the_code_inside_magics():
    (plan := Plan()).add_source("%%capture out\n%timeit -n 3 lib.size = f(x)")
    assert {"f", "x", "lib"} <= plan.names - plan.attributes and plan.targets == {("lib", "size")}
