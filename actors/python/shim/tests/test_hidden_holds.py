"""A pinned object that holds a variable in compiled code must not go on with an outdated copy of it."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_reading import needs_torch

MODEL = "import torch; x = torch.nn.Linear(1, 1); one = torch.ones(1); "
TRAINING = "x.weight.data.fill_(5); x.weight.item()"


def check_left_behind(making, change, use):
    with moving() as session:
        session.run(making)
        assert session.pinned() == ["held"]
        session.move()
        assert session.run(change) == "5.0"
        session.move()
        assert "was left behind" in session.attempt(use).evalue


@pytest.mark.parametrize(
    "steps",
    [
        ("import ctypes; x = ctypes.c_float(1); held = ctypes.pointer(x)", "x.value = 5; x.value", "held[0]"),
        ("import ctypes; x = []; held = ctypes.CFUNCTYPE(None, ctypes.c_int)(x.append)", "x.append(5.0); x[0]", "held(1)"),
        pytest.param((MODEL + "held = torch.jit._trace.trace(x, one)", TRAINING, "held(one)"), marks=[needs_torch, pytest.mark.heavy]),
    ],
    ids=["pointer", "callback", "traced"],
)
def test_the_user_is_told(steps):
    check_left_behind(*steps)


@needs_torch
@pytest.mark.heavy
def test_only_the_graph_of_an_exported_program_stays():
    with moving() as session:
        session.run(MODEL + "held = torch.export.export(x, (one,))")
        assert session.pinned() == ["held"]
        session.move()
        session.run(TRAINING)
        session.move()
        assert session.run("held.module()(one).equal(x(one))") == "True"


MINIMIZER = """
import _random, ctypes
class Minimizer(_random.Random):
    def __init__(self, cost): ctypes.pythonapi.Py_IncRef(ctypes.py_object(cost)); self._at = id(cost)
    def cost(self): return ctypes.cast(self._at, ctypes.py_object).value
    def __reduce__(self): return minimizer, ([self.cost(), "options"],)
def minimizer(parts): made = Minimizer.__new__(Minimizer); made.__init__(parts[0]); return made
"""


@pytest.mark.parametrize("cost", ["[1]", "Cost()"])
def test_a_variable_that_only_the_hook_of_a_compiled_object_shows_stays_shared(tmp_path, cost):
    making = f"class Cost(list): pass\ncost = {cost}"
    asking = "cost.append(2); x.cost(), x.cost() is cost"
    check_beside_plain([with_library(tmp_path, MINIMIZER), making, "x = lib.minimizer([cost])", CRASH, asking, MOVE, asking])
