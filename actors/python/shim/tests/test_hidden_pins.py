"""A variable is pinned at once, also if only a hook shows the part that cannot be copied."""

from __future__ import annotations

import pytest
from beside import with_library
from moving import moving

LIBRARY = """
import socket
class Link:
    def __init__(self, line=None): self.number = (line or socket.socket()).detach()
    def __reduce__(self): return Link, (socket.socket(fileno=socket.dup(self.number)),)
class Late:
    def __getstate__(self): return {"line": socket.socket()}
class Deaf(Late):
    def __setstate__(self, state): pass
"""


@pytest.mark.parametrize("cls", ["Link", "Late", "Deaf"])
def test_a_part_that_a_hook_makes_pins_its_variables(tmp_path, cls):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY), f"it = lib.{cls}(); both = [it]; other = [1]")
        assert session.pinned() == ["both", "it"] and "NB0901" in session.notices[0]
        session.move()
        session.run("other.append(2)")
        assert session.pinned() == ["both", "it"]
        session.move()
        assert session.run("type(it).__name__, both[0] is it, other") == f"('{cls}', True, [1, 2])"
        session.run("both.append(1)")
        assert len(session.notices) == 2, "each variable has one notice, although the hook makes a new part each time"
        session.run("del it, both")
        assert session.pinned() == []
