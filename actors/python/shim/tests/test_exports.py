"""Objects that a package makes for itself travel by name."""

from __future__ import annotations

import pytest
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
