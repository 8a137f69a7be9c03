"""One large object is not written out again while it stays as it is, and a small change of it is still safe at the reply."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_libraries_state import needs

pytestmark = pytest.mark.heavy

LINE = "shapely.LineString(np.full((300_000, 2), {}))"
CASES = {
    "string": ("it = {'text': 'a' * (5 << 20), 'more': []}", "it['text'] = it['text'][1:] + 'b'", "it['text'][-2:]"),
    "array": ("it = array.array('b', bytes(5 << 20))", "it[-1] = 7; it.append(1)", "it[-2:]"),
    "PIL.Image": ("it = PIL.Image.new('L', (2500, 2500))", "it.putpixel((9, 2499), 7)", "it.getpixel((9, 2499))"),
    "jax": ("it = [jax.numpy.ones((2000, 2000), 'bfloat16')]", "it[0] = it[0].at[-1, 0].set(7)", "it[0][-1, :2]"),
    "shapely": (f"it = [{LINE.format(0)}]", f"it.pop(); it.append({LINE.format(7)})", "it[0].bounds"),
}
# The peak of Python's memory shows a copy that a hook or a pickle has made.
PEAK = "tracemalloc.get_traced_memory()[1]"


@pytest.mark.parametrize("library", CASES)
def test_a_look_makes_no_copy(library):
    needs(library.partition(".")[0])
    with moving(NBOS_CHECK="off") as session:
        session.run(f"import {library}, numpy as np, tracemalloc", CASES[library][0], "tracemalloc.start()", "type(it)")
        assert int(session.run(f"tracemalloc.reset_peak(); before = {PEAK}; type(it)", f"{PEAK} - before")) < 4 << 20


@pytest.mark.parametrize("library", CASES)
def test_a_change_is_safe(library):
    needs(library.partition(".")[0])
    making, change, question = CASES[library]
    check_beside_plain([f"import {library}, numpy as np", making, question, change, CRASH, question])


def test_large_arrays_of_jax_keep_their_types_and_can_be_donated():
    needs("jax")
    making = """import jax, jax.numpy as jnp
with jax.enable_x64(True): wide = jnp.arange(99_000)
all = [wide, jnp.full(99_000, 1.0), jnp.ones((300, 400), bool).T, jnp.ones(99_000, 'complex64'), jnp.ones(99_000, 'float8_e5m2')]
x, y, step = jnp.ones(99_000), jnp.zeros(99_000), jax.jit(lambda it: it + 1, donate_argnums=0)"""
    check_beside_plain([making, "z = step(x); x.is_deleted()", MOVE, "print(all, step(y), x.is_deleted(), y.is_deleted())"])


def test_each_change_of_an_index_of_faiss_is_safe_at_the_reply():
    made = """import faiss, numpy as np, types
rows = np.random.default_rng(0).random((400, 16), 'f4'); flat = faiss.IndexFlatL2(16)
store = types.SimpleNamespace(index=faiss.index_factory(16, 'IVF4,Flat'), rest=[types.SimpleNamespace() for _ in range(900)])
store.index.train(rows)"""
    asked = "flat.ntotal, store.index.nprobe, store.index.search(rows[:1], 3)[1]"
    changes = "flat.add(rows); store.index.add(rows)", "store.index.nprobe = 3"
    check_beside_plain([made, asked, asked, changes[0], CRASH, asked, asked, changes[1], CRASH, asked, MOVE, asked])
