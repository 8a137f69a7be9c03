"""An exception that a notebook keeps has all its parts after a move, wherever its class stores them."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_segments import sent

CAUGHT = "def caught(call, *arguments):\n  try: call(*arguments)\n  except Exception as error: return error"
# Each has a cell that makes `x`, and an expression to compare.
CASES = {
    "slots": (
        "class E(KeyError):\n  __slots__ = 'a', '__b', 'unset'\n  def __init__(s, a): s.a, s.__b = a, None\nrows = []; x = E(rows)",
        "x.a is rows, x._E__b, hasattr(x, 'unset')",
    ),
    "a library's slots": ("import numpy; x = caught(numpy.zeros(2).sum, 3)", "x.axis"),
    "no way to set attributes": ("import dataclasses as d\n@d.dataclass(frozen=True)\nclass E(Exception): a: int\nx = E(1)", "x.a, x.args"),
    "hidden names": ("class E(OSError): args = errno = property(lambda s: 5)\nx = E(1, 'a')", "x.args, x.errno"),
    "a field without a member": ("x = BlockingIOError(11, 'a', 5)", "x.characters_written, x.filename"),
    "two compiled bases": ("class E(ValueError, OSError): pass\nx = E('a'); x.errno = 3", "x.errno"),
}


@pytest.mark.parametrize("making, shown", CASES.values(), ids=CASES)
def test_it_travels_whole(making, shown):
    show = f"print(x, repr(x), {shown})"
    check_beside_plain([CAUGHT, making, CRASH, show, MOVE, show])


def test_its_traceback_keeps_no_other_variable_alive():
    making = "import weakref\nclass Model: pass\nmodel = Model(); seen = weakref.ref(model); x = [caught(int, 'a'), model]"
    check_beside_plain([CAUGHT, making, MOVE, "import gc; del model, x[1]; gc.collect(); seen() is None"])


def test_errors_of_one_loop_keep_their_own_places():
    making = "import json, traceback; x = [caught(json.loads, it) for it in ['{', '1 1', 2] * 400]"
    show = "[(it.args, [(step.name, step.lineno) for step in traceback.extract_tb(it.__traceback__)]) for it in x[-4:]]"
    check_beside_plain([CAUGHT, making, CRASH, show, "del x[-1]", MOVE, show])


def test_the_error_of_a_property_names_it():
    check_beside_plain([CAUGHT, "class Point:\n  @property\n  def x(s): pass", CRASH, "caught(setattr, Point(), 'x', 1)"])


@pytest.mark.parametrize("mistake", ["data.size", "raise Odd(data)"])
def test_an_error_that_holds_a_large_variable_does_not_send_it_again(mistake):
    with moving() as session:
        session.run("import sys, types", "class Odd(Exception): __str__ = lambda _: 'odd'")
        making = "data = types.SimpleNamespace(parts=[iter([n]) for n in range(500)], rows=[[n, str(n)] for n in range(20_000)])"
        whole = sent(session.attempt(making))
        session.run("len(data.rows)")
        assert sent(session.attempt(mistake)) < whole / 5
        session.run("data.rows[5].append(1)")
        session.crash()
        held = "getattr(sys.last_value, 'obj', sys.last_value.args[0])"
        assert session.run(f"{held} is data") == "True"
        session.run("del data")
        session.move()
        assert session.run(f"{held}.rows[5]") == "[5, '5', 1]"
