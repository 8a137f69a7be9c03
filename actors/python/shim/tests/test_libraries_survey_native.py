"""Compiled cells, closed files and large graphs are right in another process."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from beside import CRASH, MOVE, check_beside_plain, complaints
from moving import moving
from test_libraries_compiled import sent

pytestmark = pytest.mark.heavy

DEFINITIONS = """%%cython -c=-O0
cimport cython
from libc.math cimport sqrt
from math import pi
cdef double HALF = 0.5
@cython.cdivision(True)
def sq(int x): return x * x
cpdef double root(double x): return sqrt(x) * HALF
cdef class Counter:
    cdef public int n
    def up(self): self.n += 1; return [self.n]
"""


def test_functions_of_a_cython_cell_move_to_a_host_without_the_cache(tmp_path: Path) -> None:
    with moving(NBOS_CHECK="on", XDG_CACHE_HOME=str(tmp_path)) as session:
        session.run("%load_ext cython", DEFINITIONS, "class Mine(Counter): pass\ncounter = Mine(); up = counter.up")
        assert sent(session, "print(sq(2))") < 10_000
        for count, leave in enumerate((session.move, session.crash), 1):
            shutil.rmtree(tmp_path / "ipython/cython")
            leave()
            assert session.run("sq(4), root(16), up(), counter.n") == f"(16, 2.0, [{count}], {count})"
        assert session.run(DEFINITIONS, "sq(5)") == "25"
        assert complaints(session) == session.pinned() == []
        session.run("%%cython -c=-O0\ncdef int n = 0\ndef count():\n    global n\n    n += 1")
        assert session.pinned() == ["count"] and "line 4 of its %%cython cell keeps state" in complaints(session)[0]


def test_the_random_numbers_of_c_go_on(tmp_path: Path) -> None:
    code = "%%cython -c=-O0\nfrom libc.stdlib cimport rand, srand\ndef first(n): srand(n); return rand()\ndef draw(): return rand()"
    draw = "[draw() for _ in range(20)]"
    steps = ["%load_ext cython", code, "first(3)", draw, MOVE, draw, MOVE, draw, CRASH, draw]
    check_beside_plain(steps, XDG_CACHE_HOME=str(tmp_path))


@pytest.mark.parametrize(
    "source", ["seen = {}", "cdef int table[9]", "print(1)", "def f(a=[]): pass", "class A:\n all = []", "# -march=native"]
)
def test_a_cython_cell_with_state_or_effects_is_not_loaded_again(source: str, tmp_path: Path) -> None:
    from nbos_kernel.kinds.cython_cells import _why_it_stays

    for name in ("cell.pyx", "cell.c"):
        (tmp_path / name).write_text(source + "\n")
    assert _why_it_stays(tmp_path / "cell.pyx") is not None


CLOSING = """
import h5py
with h5py.File("a.h5", "w") as f: group = f.create_group("g"); written = group.create_dataset("d", data=[1, 2])
with h5py.File("a.h5") as g: read = g["g/d"]; values = read[:], read.shape
"""
ASKING = "print(f, bool(f), group, written, read, read.shape, values, f.close())\ntry: g['g']\nexcept Exception as it: print(type(it))"


def test_closed_files_of_h5py_move_without_a_notice() -> None:
    check_beside_plain([CLOSING, MOVE, ASKING, CRASH, ASKING])


def test_a_large_graph_of_networkx_sends_only_its_changes() -> None:
    with moving() as session:
        whole = sent(session, "import networkx as nx; G = nx.path_graph(50_000)")
        for length, leave in enumerate((session.move, session.crash)):
            assert sent(session, "print(G.number_of_nodes(), G.degree[5], nx.shortest_path_length(G, 1, 77))") < whole / 10
            assert sent(session, f"G.add_edge(1, {70 + length})") < whole / 10
            leave()
            assert session.run("G.degree[1], nx.shortest_path_length(G, 1, 77)") == f"({3 + length}, {8 - length})"
        assert session.notices == []
