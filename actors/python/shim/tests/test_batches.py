"""A change among many objects of libraries pickles only its batch, and all that they share is still shared after a crash."""

import random
from pathlib import Path

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_detours import LIBRARY
from test_reading import needs_torch
from test_segments import sent

from nbos_kernel.internal.apply.postponed import must_wait
from nbos_kernel.wire.streams import Body

ITEMS = """
import os, signal
class Item:
    def __init__(self, n, link=None): self.n, self.link, self.log = n, link, [n]
    def __repr__(self): return f"Item({self.n})"
    def __getstate__(self):
        with open("pickled", "a") as file: file.write("x")
        return dict(vars(self))
class Copying(Item):
    def __getstate__(self): return {**vars(self), "size": len(self.link)}
class Forgetful(Item):
    def __getstate__(self): return {**vars(self), "_cache": None}
class Choosy(Item):
    def __setstate__(self, state):
        assert not os.path.exists("refuse")
        vars(self).update(state)
class Interrupting(Item):
    def __getstate__(self):
        if os.path.exists("once"): os.remove("once"), signal.raise_signal(signal.SIGINT)
        return vars(self).copy()
class Hiding:
    "As compiled code can, it keeps a reference that the collector does not see."
    def __init__(self, it): self._cache = Hiding.get.__code__.replace(co_consts=(it,))
    def __del__(self): pass
    def get(self): return self._cache.co_consts[0]
    def __reduce__(self): return Hiding, (self.get(),)
"""
MANY = "x = [lib.Item(n, {}) for n in range(900)]"
PLAIN, SHARED = MANY.format(None), "s = [0]; " + MANY.format("s")
HIDDEN = "s = [0]; " + MANY.format("lib.Hiding(s)") + "; del s"
FRAME = "import numpy as np, pandas as pd; df = pd.DataFrame({'k': np.arange(30_000) % 300, 'v': np.arange(30_000.0)})\n"
GROUPS = FRAME + "x = [it for _, it in df.groupby('k')]"
NETS = "import torch; from torch import nn; torch.manual_seed(0); x = [nn.Sequential(nn.Linear(2, 2), nn.ReLU()) for _ in range(200)]"
# Each has cells, and an expression to compare.
CASES = {
    "attribute": (PLAIN, "x[300].n = -1", "x[600].log.append(1)", "x[300], x[600].log"),
    "alias": (PLAIN, "a = x[300]; b = x[500].log", "a.n = -1; b.append(1)", "a is x[300], b is x[500].log, a, b"),
    "dictionary of an item": (PLAIN, "d = vars(x[300])", "d['n'] = -1", "d is vars(x[300]), x[300]"),
    "shuffled and split": (PLAIN, "import random; random.Random(1).shuffle(x); y = x[:400]", "del x[:300]", "y[350] is x[50], y[:9]"),
    "linked later": (PLAIN, "x[5].link = x[500]", "x[500].link = x[5].log", "x[5].link.link is x[5].log"),
    "shared": (SHARED, "s.append(1)", "del s", "x[400].link.append(2)", "len({id(it.link) for it in x}), x[0].link"),
    "shared without its first holders": (SHARED, "del s, x[800:]", "t = x[3].link", "t.append(1)", "all(it.link is t for it in x), t"),
    "shared leads back": (SHARED, "s.append(x[300])", "s.append(x)", "x[0].link[1] is x[300], x[500].link[2] is x"),
    "read by a hook": (SHARED, "x[300] = lib.Copying(0, s)", "s.append(1)", "getattr(x[300], 'size', 2)"),
    "hidden": (HIDDEN, "x[300].link.get().append(1)", "len({id(it.link.get()) for it in x}), x[0].link.get()"),
    "hidden and shared later": (
        MANY.format("lib.Hiding([n])"),
        "x.append(lib.Item(0, lib.Hiding(x[300].link.get())))",
        "x[5].link = lib.Hiding(x[700].link.get())",
        "x[-1].link.get() is x[300].link.get(), x[5].link.get() is x[700].link.get()",
    ),
    "hidden way to an item": (PLAIN, "x[5].link = lib.Hiding(x[500].log)", "x[500].log.append(1)", "x[5].link.get() is x[500].log"),
    "left out by a hook": (PLAIN, "f = lib.Forgetful(0, x); f._cache = lib.Choosy(0); open('refuse', 'w').close()", "f.link is x"),
    "kept by a library": (PLAIN, "lib.keep(x[300].log)", "len(x)", "lib.write()", "x[300].log"),
    "records inside": (PLAIN, "r = [[n] for n in range(9000)]; x[300].link = r[5]", "r[5].append(1)", "x[300].link is r[5], r[5]"),
    "among records": (PLAIN, "r = [[n, x[n % 900]] for n in range(9000)]", "r[300][1].n = -1", "x[300], r[1200][1] is x[300]"),
    "sets": (MANY.format("{n, 8 * n, 'a', 'b'}"), "x[300].link ^= {0, 16}", "[list(it.link) for it in x[299:302]]"),
    "derived sets": ("class S(frozenset): pass\nx = [S([(n, 1), (n, 2), 1 << 70]) for n in range(900)]", "x.pop();", "list(x[300])"),
    "byte arrays": ("b = [bytearray(2) for _ in range(900)]; " + MANY.format("b[n]"), "b[300][0] = 1", "x[300].link is b[300], b[300]"),
    "arrays": ("import numpy as np; x = [np.full(4000, n) for n in range(200)]", "v = x[99][1:]", "v[0] = 0", "v.base is x[99], x[99][:3]"),
    "by name": ("import math; " + MANY.format("[math.nan, sys.path]"), "x[300].n = 1", "math.nan in x[5].link, x[5].link[1] is sys.path"),
    "own class": (
        "class C: k = 1\n" + MANY.format("C()"),
        "C.k = 2; x[300].link.k = 3",
        "x[5].link.k, x[300].link.k, type(x[5].link) is C",
    ),
    "let go": (SHARED, "import weakref; s.append(lib.Item(0)); w = weakref.ref(s[1])", "x[3].n = 0", "del s; x = []; print(w())", "w()"),
    "frames": (GROUPS, "one = x[100]", "one['w'] = 1", "x[200].iloc[0, 1] = -1", "x[100].shape, x[200].v.sum(), x[201].v.sum()"),
    "a column of a frame": (GROUPS, "x = [it.copy() for it in x]", "x.append(x[100].v)", "x[-1].iat.__setitem__(0, -1), x[100].v.sum()"),
    "views": (FRAME + "a = np.zeros(90_000); " + MANY.format("a[n::900]"), "del a", "x[5].link.base[300] = 1", "x[300].link[:2]"),
    "tied weights": (
        NETS,
        "x[5][0].weight = x[100][0].weight",
        "x[150][0].bias.data = x[9][0].bias.data",
        "x[5][0].weight.data.add_(1), x[9][0].bias.data.add_(1), x[100][0].weight, x[150][0].bias",
    ),
}
QUICK = ("hidden and shared later", "shared without its first holders", "frames")


def case(name):
    return pytest.param(name, marks=[pytest.mark.heavy] * (name not in QUICK) + [needs_torch] * (NETS in CASES[name]))


@pytest.fixture
def library(tmp_path):
    return with_library(tmp_path, LIBRARY + ITEMS)


@pytest.mark.parametrize("name", [case(name) for name in CASES])
def test_a_change_among_many_objects_survives_a_crash(library, name):
    *cells, shown = CASES[name]
    check_beside_plain([library, *cells, CRASH, f"print({shown})", "x.append(x.pop()) if x else 0", MOVE, f"print({shown})"])


@pytest.mark.parametrize("start", [PLAIN, SHARED, HIDDEN], ids=["apart", "shared", "hidden"])
def test_a_change_pickles_a_part_of_the_objects(library, start):
    with moving() as session:
        session.run(library, start)
        for code in ("x[300].n = -1", "x.append(lib.Item(0))", "one = x[500]", "one.log.append(1)", "x.reverse()", "del x[700]"):
            session.run("open('pickled', 'w').close()", code)
            assert 0 < int(session.run("print(len(open('pickled').read()))")) < 450, code


def test_a_new_column_of_one_frame_sends_a_part_of_them_and_a_planned_move_nothing():
    with moving() as session:
        whole = sent(session.attempt(FRAME + "x = [df[:500] + n for n in range(800)]"))
        assert sent(session.attempt("x[400]['w'] = 1")) < whole / 8
        assert [it["key"] for delta, _ in session.manifest.barrier(session.here) for it in delta["groups"] if it["names"]] == []


def test_a_read_after_a_move_pickles_nothing_and_hides_no_later_change(library):
    with moving() as session:
        session.run(library, SHARED, "del x[300]")
        session.move()
        assert session.run("open('pickled', 'w').close()", "x[5].n", "print(open('pickled').read())") == ""
        session.run("x[5].log.append(1)")
        session.crash()
        assert session.run("x[5].log") == "[5, 1]"


# This class writes to a file whenever a cell waits for a look at its batch, so that a test can tell which batches were compared.
COUNTED = """
import random, traceback
class Counted(random.Random):
    def __reduce__(self):
        with open("looked", "a") as file: file.write("x" * all("scrub" not in it.filename for it in traceback.extract_stack()))
        return Counted, (0,)
"""
WINDOWS = FRAME + "a = np.zeros(30_000); x = [pd.DataFrame({'v': a[n * 100:][:100]}, copy=False) for n in range(300)]"


def test_a_cell_looks_only_at_the_batches_of_the_items_that_it_picks():
    with moving() as session:
        session.run(COUNTED, WINDOWS + "; x[200].attrs['c'] = Counted(0); d = {'all': x}", "len(x)")
        for code, is_looked_at in {
            "x[100].v.sum()": False,
            "print(len(x), d['all'][-1].shape, [it.shape for it in x[90:110]], a.sum())": False,
            "x[200].v.sum()": True,
            "[it.shape for it in d['all']];": True,
            "n = 200; x[n].shape": True,
            "n = 99; print(x[n].shape)": False,
        }.items():
            shown = session.attempt(f"open('looked', 'w').close(); {code}").reply
            assert shown["status"] == "ok" and bool(Path(session.directory, "looked").read_text()) == is_looked_at, code


def test_a_library_gets_its_look_at_the_batches_only_while_it_holds_a_part(library):
    with moving() as session:
        session.run(COUNTED, library, PLAIN + "; x[600].link = Counted(0)", "len(x)")
        assert session.run("open('looked', 'w').close(); lib.Item(x[300].n)") and Path(session.directory, "looked").read_text() == ""
        session.run("lib.keep(x[500].log)", "x[300].n", "lib.write(); x[300].n")
        session.crash()
        assert session.run("x[500].log") == "[7]"


def test_a_cache_that_no_seal_reads_leads_to_its_batches():
    """pandas 2 fills such a cache by itself."""
    making = "import pandas as pd; df = pd.DataFrame([range(1500)]); x = [df[n] for n in df]; object.__setattr__(df, '_item_cache', x[:])"
    check_beside_plain([making, "len(x)", "df._item_cache[1000].name = 'z'", CRASH, "x[1000].name"])


PICKS = """
x[100]['w'] = 1
d['all'][-3]['w'] = 2
for it in x[150:153]: it['w'] = 3
one = x[250]
one['w'] = 4
x[170].iloc[0, 0] = 5
a[25_005] = 6
x[210].v.values.base[28_000] = 7
x[120]; x[121]
_['w'] = 8
f = lambda: x[190].insert(0, 'w', 9)
x[5].shape; f()
x[130], x[220] = x[220], x[130]; x[130]['w'] = 10; x[130], x[220] = x[220], x[130]
x.reverse(); x[40]['w'] = 11; x.reverse()
n = 270; x[n]['w'] = 12
x[n]['u'] = 15; n = 9
for n in (260, 9): n > 9 and x[n].insert(0, 'w', 16)
(lambda n: x[n].insert(0, 'w', 17))(240)
def h():\\n global n; n = 9
n = 230; x[n]['w'] = 18; h()
%time x[280]['w'] = 13
len = lambda it: it[290].insert(0, 'w', 14)
len(x)
""".strip().splitlines()


@pytest.mark.parametrize("stride", [6, pytest.param(1, marks=pytest.mark.heavy)])
def test_a_change_through_a_picked_item_is_safe_at_the_reply(stride):
    steps = [WINDOWS + "; d = {'all': x}"]
    for at, code in enumerate(PICKS, 1):
        shown = "print([(n, it.to_numpy().sum()) for n, it in enumerate(x) if it.to_numpy().any()])"
        steps += [
            code.replace("%time", "%%capture\n%time").replace("\\n", "\n"),
            *[CRASH, shown, "x.append(x.pop().copy(deep=False))"] * (at % stride == 0),
        ]
    check_beside_plain(steps)


def test_the_groups_of_a_frame_have_their_memory_once_after_a_crash():
    check_beside_plain([GROUPS, "x[5]['w'] = 1", CRASH, "print(len({id(it.v.values.base) for it in x}))"])


def test_a_process_without_a_lease_sees_the_libraries_inside_batches(library):
    with moving() as session:
        session.run(library, "import fractions; " + MANY.format("n == 300 and fractions.Fraction(1, 2)"))
        _, group, content = session.manifest.groups["x"]
        assert group["buffers"] and must_wait(group, Body(content[: group["size"]], []), {"fractions"})


@pytest.mark.heavy
def test_a_pin_among_many_objects_has_the_name_of_its_variable(library):
    with moving() as session:
        session.run(library, PLAIN, "import socket; x[300].link = socket.socket()")
        assert session.pinned() == ["x"]
        session.run("x[300].link = None", "x[5].n = -1")
        session.crash()
        assert (session.run("x[5]"), session.pinned()) == ("Item(-1)", [])


@pytest.mark.heavy
def test_an_object_that_one_host_cannot_load_spares_its_batch_and_comes_back(library):
    with moving() as session:
        session.run(library, PLAIN + "; x[300] = lib.Choosy(7)", "open('refuse', 'w').close()")
        session.move()
        assert session.attempt("x[300].n").reply["ename"] == "PinnedError"
        session.run("lib.os.remove('refuse'); x[301].n += x[299].n")
        session.crash()
        assert session.run("x[300:302]") == "[Item(7), Item(600)]"


def test_a_batch_whose_capture_was_interrupted_is_sent_later(library):
    with moving() as session:
        session.run(library, SHARED)
        session.attempt("open('once', 'w').close(); x[5].n = -1; x[500].link = lib.Interrupting(7)")
        assert "NB0906" in "".join(session.notices)
        session.run("len(x)")
        session.crash()
        assert session.run("x[5], x[500].link, x[5].link is s") == "(Item(-1), Item(7), True)"


STEPS = """
{x}[{i}].n = -{j}
{x}[{i}].log.append({j})
{x}[{i}] = lib.Item({j})
{x}[{i}] = lib.Item({x}[{i}].n, {x}[{i}].link)
{x}[{i}] = {y}[{j}]
{x}[{i}].link = {y}[{j}]
{x}[{i}].link = {y}[{j}].log
{x}[{i}].link = {y}[{j}].link
{x}[{i}].link = lib.Hiding({x}[{j}].log); {x}.append({x}[{j}]); {x}[{i}].also = {x}[{j}].log
{x}[{i}].log = list({x}[{i}].log)
{x}[{i}].link = s
{x}.reverse()
{x}[:200] = [lib.Item(n, s) for n in range(200)]
{x} = {x}[:]
{x} = [lib.Item(n) for n in range(700)]
one = {x}[{i}]
one.n = -{j}
s = {x}[{i}].log
s = [{j}]
s.append({j})
rows[{i}] = {x}[{j}].log
rows[{i}] = {x}[{j}]
{x}[{i}].link = rows[{j}]
rows = [[n] for n in range(2000)]
""".strip().splitlines()
STATE = """
def state(*work):
    import zlib
    work, numbers, found = list(work), {}, []
    for it in work:
        it = it.get() if type(it) is lib.Hiding else it
        if type(it) in (list, lib.Item) and id(it) not in numbers:
            numbers[id(it)] = len(numbers),
            work += [len(it), *it] if type(it) is list else [it.n, it.link, it.log]
        found.append(numbers.get(id(it), it))
    print(len(numbers), zlib.crc32(repr(found).encode()))
"""


@pytest.mark.parametrize("seed", [pytest.param(it, marks=[pytest.mark.heavy] * (it > 0)) for it in range(8)])
def test_a_standby_follows_random_changes(library, seed):
    pick = random.Random(seed).choice
    steps = [library, STATE, SHARED + "; y = [lib.Item(n) for n in range(700)]; one = y[0]; rows = [[n] for n in range(2000)]"]
    places = range(0, 700, 53)
    for _ in range(6 if seed else 2):
        steps += [pick(STEPS).format(x=pick("xy"), y=pick("xy"), i=pick(places), j=pick(places)) for _ in range(15)]
        steps += [CRASH, "state(x, y, one, s, rows)"]
    check_beside_plain(steps)


@pytest.mark.parametrize("count", [300, pytest.param(900, marks=pytest.mark.heavy), pytest.param(5000, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("again", ["import importlib; importlib.reload(lib);", "del sys.modules['lib']; import lib"])
def test_unchanged_objects_keep_their_class_when_its_module_is_imported_anew(library, count, again):
    shown = "print(sum(type(it) is lib.Item for it in x), len(set(map(type, x))), x[9])"
    check_beside_plain([library, f"x = [lib.Item(n) for n in range({count})]", "len(x)", again, CRASH, shown])
