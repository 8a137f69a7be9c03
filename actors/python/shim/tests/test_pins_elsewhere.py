"""A host that has only placeholders must not cost their home the real objects."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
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


def test_a_class_with_an_object_that_cannot_move_is_pinned_with_its_instances():
    with moving() as session:
        session.run(
            "class Ids:\n    source = (it for it in range(-1, 9)); next(source)\n    def take(self): return next(self.source)",
            "ids, n = Ids(), 1",
        )
        assert session.pinned() == ["Ids"] and len(session.notices) == 1 and "'Ids' stays" in session.notices[0]
        session.move()
        assert [session.touches(it) for it in ("Ids.source", "ids.take()", "n")] == [["Ids"], ["Ids"], []]
        assert "lives on host h1" in session.attempt("ids.take()").evalue
        session.move()
        assert session.run("ids.take(), ids.take()") == "(0, 1)"
        session.run("Ids.source = None")
        assert session.pinned() == []


def test_subclasses_of_descriptors_move():
    making = """
import abc
class of_class(property):
    def __init__(self, get, factor=2): super().__init__(get); self.factor = factor
    def __get__(self, it, cls): return self.fget(cls) * self.factor
class shared(classmethod): pass
class A:
    n = of_class(lambda cls: 3)
    name = shared(lambda cls: cls.__name__)
    free = abc.abstractstaticmethod(lambda: 1)
"""
    check_beside_plain([making, MOVE, asking := "A.n, A().name(), A.free()", CRASH, asking])


def test_a_host_that_cannot_load_a_new_value_neither_deletes_it_nor_sends_an_old_class(tmp_path):
    source = "import os\nif not os.path.exists('taken'):\n    open('taken', 'w').close()\n    class Only: pass"
    with moving() as session:
        session.run(with_library(tmp_path, source), "class Base: known = []\nclass Old: n = 1\nrows, old = [], Old(); del Old")
        session.move()
        session.move()
        session.run("class New(lib.Only): rows = rows\nBase.known = rows; rows += New(), old; del old")
        assert session.hand_over() != []
        assert "could not be brought" in session.attempt("len(rows)").evalue
        assert any("'Base' lacks its last changes" in it for it in session.notices)
        session.run("other = [str(1)]")
        session.move()
        assert session.run("len(rows), rows[1].n, Base.known is rows") == "(2, 1, True)"


def test_a_copy_that_changes_by_itself_does_not_replace_its_pinned_original(tmp_path):
    source = """
import weakref
_loaded = weakref.WeakSet()
class Cached:
    def __getstate__(self): return {"cache": self.cache}
    def __setstate__(self, state): vars(self).update(state); _loaded.add(self)
def tidy():
    for it in _loaded: it.cache = None
"""
    making = "rows = [lib.Cached(), 1]; rows[0].cache = 3; reader = (it for it in rows); next(reader);"
    with moving() as session:
        session.run(with_library(tmp_path, source), making)
        session.move()
        session.run("lib.tidy()")
        session.move()
        assert session.run("next(reader)") == "1"


@pytest.mark.parametrize("write", ["rows[1] = 5", "put()", "exec('ro' + 'ws[1] = 5')", "t = Thread(target=put); t.start(); t.join()"])
def test_a_change_beside_a_placeholder_survives_a_crash(write):
    with moving() as session:
        session.run("from threading import Thread\nrows = [(it for it in 'ab'), 1]; next(rows[0])\ndef put(): rows[1] = 5")
        session.move()
        session.run(write)
        session.crash()
        assert session.run("rows[1]") == "5"


UNSTEADY = """
import os
current = None
def use(it):
    global current
    current = it
def grow(): current.rows.append(3)
class Store:
    def __getstate__(self): return self.rows, os.urandom(8)
    def __setstate__(self, state): self.rows = state[0]
"""
# A group with a class has no seal, which would spare it the second pickle.
READING = "store = lib.Store(); store.rows = [1, 2]; reader = (it for it in store.rows); next(reader)\nclass Job: rows = store.rows"


@pytest.mark.parametrize("keep", ["lib.use(store)", "import json; json.store = store", "import builtins; builtins.kept = store"])
def test_a_pin_outlives_a_visit_to_another_host_although_a_library_holds_its_data(tmp_path, keep):
    with moving() as session:
        session.run(with_library(tmp_path, UNSTEADY), READING, keep)
        session.move()
        session.move()
        assert session.run("list(reader)") == "[2]"


def test_a_librarys_change_of_such_data_on_the_other_host_survives_a_crash(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, UNSTEADY), READING, "lib.use(store)")
        session.move()
        session.run("lib.grow()")
        session.crash()
        assert session.run("store.rows") == "[1, 2, 3]"
