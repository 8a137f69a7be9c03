"""Objects that a package makes for itself travel by name."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

CORE = """
import functools
class Traced:
    def __init__(self, function): functools.update_wrapper(self, function)
    def __call__(self): return self.__wrapped__()
@Traced
def two(): return 2
class Context:
    def __init__(self):
        self.Number = type("Number", (), {"context": self, "__module__": __name__})
        self.one, self.owner = self.Number(), lambda: self
    def make(self): return self.Number()
"""
PACKAGE = """
from .core import Context
usual = Context()
one, owner, make = usual.one, usual.owner, usual.make
"""


# After a crash the check has a notice or none, depending on how far it had come.
@pytest.mark.parametrize(("change", "check"), [("move", "on"), ("crash", "off")])
def test_a_packages_own_object_is_that_of_each_process_and_another_one_is_copied(tmp_path, change, check):
    package = tmp_path / "site-packages" / "counting"
    package.mkdir(parents=True)
    (package / "core.py").write_text(CORE)
    (package / "__init__.py").write_text(PACKAGE)
    with moving(NBOS_CHECK=check) as session:
        session.run(f"import sys; sys.path.append({str(package.parent)!r})", "import counting")
        session.run("from counting import usual, one, owner, make; number = make(); number.size = 4; other = counting.Context()")
        session.run("from counting.core import Traced, two\n@Traced\ndef three(): return 3")
        getattr(session, change)()
        session.run(
            "assert usual is counting.usual is owner() and one is usual.one and make is counting.make",
            "assert type(number) is counting.usual.Number and number.size == 4",
            "assert two is counting.core.two and three() == 3",
            "assert other is not usual and other.owner() is other.make().context is other",
        )
        assert session.pinned() == session.notices == []


MARKING = """
import collections
_UNSET, _stack = object(), [{"base": 1}]
class Job:
    __none = object()
    def __init__(self): self.limit, self.result = _UNSET, self.__none
    def is_new(self): return self.limit is _UNSET and self.result is self.__none
class Tally(collections.Counter):
    def __init__(self, *given): super().__init__(*given); self._unit = None
class Scope:
    def __init__(self): _stack.append({str(it): [it] for it in range(3000)})
def enter(): return Scope()
def top(): return len(_stack[-1])
"""


def test_markers_counters_and_stacks_of_a_library_move(tmp_path):
    (site := tmp_path / "site-packages").mkdir()
    (site / "marking.py").write_text(MARKING)
    making = "job, own, jobs = marking.Job(), object(), [marking.Job() for _ in range(5000)]; both = [own]"
    counting = "tally = marking.Tally('aab'); tally._unit = 'm'; scope = marking.enter()"
    asking = "job.is_new(), all(it.is_new() for it in jobs), both[0] is own, tally, tally._unit, marking.top()"
    start = f"import sys; sys.path.append({str(site)!r})"
    check_beside_plain([start, "import marking", making, counting, MOVE, asking, CRASH, asking])
