"""Thousands of objects of a library: the scanner leaves out hooks that only pass attributes, and no others."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_cliffs import FACTS, follow

MAKING = "x = lib.make() if hasattr(lib, 'make') else [lib.Item(n) for n in range(4000)]"
STATE = """
class Item:
    def __init__(self, n): self.n, self.more = n, {}
    def __getstate__(self): return dict(vars(self))
    def __setstate__(self, state): vars(self).update(state); LOADING
"""
SHEET = """
import array, collections
class Checked(type): pass
class Style(array.array):
    def __new__(cls): return super().__new__(cls, "i", [0, 0])
class Base: __slots__ = "sheet", "style"
class Cell(Base):
    __slots__ = "sheet", "n"
    def __init__(self, sheet, n): self.sheet, self.n, self.style = sheet, n, Style()
class Column(metaclass=Checked):
    def __init__(self, sheet): self.sheet = sheet
class make:
    def __init__(self): self.cells, self.columns = [Cell(self, n) for n in range(9000)], collections.defaultdict(self.column)
    def column(self): return Column(self)
"""
TERMS = """
class Item(str):
    __slots__ = "n", "half"
    def __new__(cls, n):
        self = super().__new__(cls, f"term{n}")
        self.n, self.half = n, n / 2
        return self
    def __reduce__(self): return Item, (self.n,)
    def __hash__(self): return self.n
"""
TOKENS = """
class Item(str):
    __slots__ = "start", "end"
    def __new__(cls, start, end=None):
        self = super().__new__(cls, f"word{start}")
        self.start, self.end = start, end
        return self
    def __reduce__(self): return Item, (self.start,)
def make(): return [Item(n, n + 1000) for n in range(4000)]
"""
VARIABLES = """
class Item:
    def __init__(self, n): self.n, self.terms = n, {self: 1.0}
    def __eq__(self, other): return "a constraint"
    def __hash__(self): return id(self)
"""
# Each has the library, a cell that changes `x`, and an expression to compare.
PASSING = {
    "texts with a constructor": (TERMS, "index = {it: [it] for it in x}; x[3].half += 1", "index[lib.Item(3)][0].half, x[:3]"),
    "a sheet": (SHEET, "x.cells[3].style[1] += 1; x.columns[len(x.columns)];", "x.cells[3].style, x.columns[0].sheet is x.cells[0].sheet"),
    "a number that the hook drops": (TOKENS, "x[3].end += 1", "x[3].end, x[4].end"),
    "keys that hash their addresses": (
        VARIABLES,
        "x[3].terms[x[3]] += 1; s = set(x[:9])",
        "x[3].terms[x[3]], x[4] in x[3].terms, x[4] in s",
    ),
    "one long table": (
        "import collections\nclass Counts(collections.Counter): total = 0\ndef make(): return Counts((n, n) for n in range(12_000))",
        "x[1, 1] += 1; x.total += 1",
        "x.most_common(2), x.total, type(x)",
    ),
    "a slot behind an attribute of the class": (
        "class Base: __slots__ = 'n', 'unit'\nclass Item(Base):\n    unit = 'm'\n    def __init__(self, n): self.n = [n]",
        "x[3].n.append(1); x[4].unit = 'km'",
        "x[3].n, x[3].unit, x[4].unit",
    ),
    "a state": (STATE.replace("LOADING", "pass"), "x[3].more[len(x[3].more)] = x", "list(x[3].more), x[3].more[0] is x"),
}
CODED = """
_cache = {}
def _table(): return _cache
class Item:
    def __init__(self, n): self.n, self.code = n, TABLE.setdefault(n, len(TABLE))
    def __reduce__(self): return Item, (self.n,)
"""
INTERNED = """
import functools, weakref
class Item:
    def __new__(cls, n): return _made(n)
    def __getnewargs__(self): return (self.n,)
@functools.cache
def _made(n):
    (it := object.__new__(Item)).n = n
    return it
"""
UNIT = """
class Unit:
    def __init__(self, name): self.name = name
_cache = {"m": Unit("m")}
class Item:
    def __init__(self, n, name="m"): self.n, self.unit = n, _cache[name]
    def __reduce__(self): return Item, (self.n, self.unit.name)
"""
SOCKET = """
import socket
class Item:
    def __init__(self, n, is_open=False): self.n, self.line = n, is_open and socket.socket()
    def __reduce__(self): return Item, (self.n, bool(self.line))
"""
BY_ID = (
    STATE.replace("LOADING", "self.more = {id(it): it for it in self.more.values()}")
    + """
    def add(self, it): self.more[id(it)] = it
    def has(self, it): return id(it) in self.more
"""
)
ELSEWHERE = """
import mmap
_memory = mmap.mmap(-1, 4000)
class Item:
    def __init__(self, n, content=b"a"): self.n = n; _memory.seek(n); _memory.write(content)
    def read(self): return _memory[self.n : self.n + 1]
    def __reduce__(self): return Item, (self.n, self.read())
"""
WEAK = """
import weakref
_cache = weakref.WeakValueDictionary()
class Thing: pass
def Item(n): return _cache.setdefault(str(n), Thing())
"""
NAMED = """
class Item:
    def __init__(self, n): self.n, self.name = n, hex(id(self))
    def __reduce__(self): return Item, (self.n,)
    def is_right(self): return self.name == hex(id(self))
"""
NEEDED = {
    "addresses in one instance, after the trial": (BY_ID, "x[7].add(x[9])", "x[7].has(x[9])"),
    "a socket in one instance, after the trial": (SOCKET, "x[7] = lib.Item(7, True)", "x[7].line.fileno() > 0"),
    "numbers from a table": (CODED.replace("TABLE", "_cache"), "pass", "lib.Item(7).code == x[7].code"),
    "numbers from the table of a function": (CODED.replace("TABLE", "_table()"), "pass", "lib.Item(7).code == x[7].code"),
    "one instance for each value": (INTERNED, "pass", "lib.Item(7) is x[7]"),
    "content in compiled code": (ELSEWHERE, "pass", "x[7].read()"),
    "a weak table": (WEAK, "pass", "lib.Item(7) is x[7]"),
    "an object of the library": (UNIT, "pass", "lib.Item(1).unit is x[7].unit"),
}


def cases(table, quick):
    return [pytest.param(*case, id=name, marks=[pytest.mark.heavy] * (at >= quick)) for at, (name, case) in enumerate(table.items())]


@pytest.mark.parametrize("source, change, shown", cases(PASSING, 2) + cases(NEEDED, 3))
def test_they_travel(tmp_path, source, change, shown):
    show = f"print(({shown}))"
    check_beside_plain([with_library(tmp_path, source), MAKING, follow, change, follow, change, MOVE, show, change, CRASH, show])


@pytest.mark.parametrize("source, change, shown", cases(PASSING, 2))
def test_python_walks_few_of_them_also_after_a_move(tmp_path, source, change, shown):
    with moving() as session:
        session.run(with_library(tmp_path, source), MAKING)
        for _ in range(2):
            nodes, walked = map(int, session.run(change, FACTS).split())
            assert nodes > 20 * walked
            session.move()


@pytest.mark.heavy
def test_a_constructor_that_uses_its_address_runs_in_each_load(tmp_path):
    """The check of copies would put the old name back, as it does for a single instance."""
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, NAMED), MAKING)
        session.crash()
        assert session.run("x[7].is_right()") == "True"


@pytest.mark.heavy
@pytest.mark.parametrize("loading", ["self.n = None", "vars(self)['n'] = None", "self.close()\n    def close(self): self.n = None"])
def test_a_hook_that_resets_an_attribute_runs_in_each_load(tmp_path, loading):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, STATE.replace("LOADING", loading)), MAKING)
        session.crash()
        assert session.run("x[7].n is None") == "True"


def test_a_trial_keeps_no_instance_alive(tmp_path):
    importing = with_library(tmp_path, PASSING["a state"][0])
    counting = "del x; sum(type(it) is lib.Item for it in gc.get_objects())"
    check_beside_plain([importing, "import gc; gc.disable()", MAKING, counting])
