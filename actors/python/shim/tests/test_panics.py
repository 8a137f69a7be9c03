"""A hook that raises something other than an `Exception` costs its own variable at most."""

from __future__ import annotations

import pytest
from beside import with_library
from moving import moving

LIBRARY = """
import asyncio
class Panic(BaseException): pass
class Thing:
    def __init__(self, fails_in): self.fails_in = fails_in
    def __del__(self): pass
    def __getstate__(self):
        if self.fails_in == "dump": raise {0}("no")
        return vars(self)
    def __setstate__(self, state):
        if state["fails_in"] == "load": raise {0}("no")
        vars(self).update(state)
"""


@pytest.mark.parametrize(("error", "count"), [("Panic", 1), ("SystemExit", 1), ("asyncio.CancelledError", 1), ("Panic", 2000)])
def test_a_panic_in_a_pickle_pins_the_variable(tmp_path, error, count):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY.format(error)), f"it = [lib.Thing('') for _ in range({count})]")
        session.run("it[0].fails_in = 'dump'; other = [1]")
        assert session.pinned() == ["it"] and ": no" in session.notices[0]
        session.crash()
        assert session.run("other") == "[1]"


def test_a_panic_in_a_load_is_found_before_a_move(tmp_path):
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, LIBRARY.format("SystemExit")), "it = lib.Thing('load'); other = [1]")
        session.move()
        assert (session.pinned(), session.run("other")) == (["it"], "[1]")


def test_a_panic_in_a_load_leaves_the_other_variables(tmp_path):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY.format("Panic")), "it = lib.Thing('load'); other = [1]")
        session.crash()
        assert session.run("other") == "[1]" and "Panic: no" in session.attempt("it.fails_in").evalue


@pytest.mark.parametrize("odd", ["weakref.proxy(set())", "type('Unhashable', (type,), {'__eq__': lambda *_: False})('Odd', (), {})()"])
@pytest.mark.parametrize("place", ["lib.option", "builtins.option", "sys.modules['option']"])
def test_an_object_that_answers_no_question_leaves_the_variables(tmp_path, place, odd):
    with moving() as session:
        session.run(with_library(tmp_path, "option = None") + ", builtins, weakref", f"{place} = {odd}; other = [1]", "other.append(2)")
        session.hand_over()
        assert session.run("other") == "[1, 2]"
