"""A host that has only placeholders must not cost their home the real objects."""

from __future__ import annotations

import pytest
from moving import moving

LIBRARY = """
import os
class Stamped:
    def __getstate__(self): return os.getpid()
    def __setstate__(self, pid): pass
"""


@pytest.mark.parametrize(
    "more", ["None", "bytearray(3 << 20)", "[{'n': i} for i in range(30_000)]", "list(range(300_000))", "{object() for _ in range(5000)}"]
)
def test_a_pinned_object_survives_a_host_that_pickles_its_group_with_other_bytes(tmp_path, more):
    (site := tmp_path / "site-packages").mkdir()
    (site / "stamps.py").write_text(LIBRARY)
    with moving() as session:
        session.run(f"import sys; sys.path.append({str(site)!r})", "import stamps")
        session.run(f"rows = [stamps.Stamped(), 1, 2, {more}]; reader = (it for it in rows); next(reader);")
        session.move()
        assert session.run("len(rows)") == "4"
        session.move()
        assert session.run("rows[1] = 5; next(reader)") == "5"
        session.move()
        session.run("rows[2] = 6")
        session.move()
        assert session.run("rows[2]") == "6" and "was left behind" in session.attempt("next(reader)").evalue
