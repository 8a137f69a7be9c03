"""A host that has only placeholders must not cost their home the real objects."""

from __future__ import annotations

from moving import moving

LIBRARY = """
import os
class Stamped:
    def __getstate__(self): return os.getpid()
    def __setstate__(self, pid): pass
"""


def test_a_pinned_object_survives_a_host_that_pickles_its_group_with_other_bytes(tmp_path):
    (site := tmp_path / "site-packages").mkdir()
    (site / "stamps.py").write_text(LIBRARY)
    with moving() as session:
        session.run(f"import sys; sys.path.append({str(site)!r})", "import stamps")
        session.run("rows = [stamps.Stamped(), 1, 2]; reader = (it for it in rows); next(reader);")
        session.move()
        session.move()
        assert session.run("rows[1] = 5; next(reader)") == "5"
        session.move()
        session.run("rows[2] = 6")
        session.move()
        assert session.run("rows[2]") == "6" and "was left behind" in session.attempt("next(reader)").evalue
