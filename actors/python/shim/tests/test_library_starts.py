"""A library makes its state at the first use. What the notebook has put in must not give way to the defaults in another process."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

HEAD = """
import os, time
class Client:
    def __init__(self, n=0): self.n, self.owner, self._count, self._rows = n, str(os.getpid()), 0, []
    def next(self): self._count += 1; return self._count
    def add(self, row): self._rows.append(row); return len(self._rows)
_client, _by = None, {}
"""
DEFAULT = "def client():\n    if _client is None: init()\n    return _client\n"
INIT = DEFAULT + "def init(n=0):\n    global _client\n    "
ONCE = INIT + "if _client is None: _client = Client(n)\n    return _client\n"
BY_INIT, BY_CLASS = ["lib.init(3); None", "lib.client().n"], ["n = lib.One(3).n", "lib.One().n"]
# The rest of the library's source, and the cells.
CASES = {
    "no result": (INIT + "_client = Client(n)", BY_INIT),
    "the object as a result": (INIT + "_client = Client(n); return _client", BY_INIT),
    "local variables": (INIT + "twice = n * 2; made = Client(twice); _client = made; return True", BY_INIT),
    "only once": (ONCE, BY_INIT),
    "an error the second time": (INIT + "if _client is not None: raise ValueError\n    _client = Client(n); return True", BY_INIT),
    "a function that passes its argument on": (ONCE + "def connect(n): return init(n).n", ["n = lib.connect(3)", "lib.client().n"]),
    "a table by name": (
        "def get(name, n=0):\n    if name not in _by: _by[name] = Client(n)\n    return _by[name]",
        ["n = lib.get('a', 3).n", "lib.get('a').n"],
    ),
    "a singleton": (
        """
class One:
    _it = None
    def __new__(cls, n=0):
        if cls._it is None: cls._it = super().__new__(cls); cls._it.n = n
        return cls._it
""",
        BY_CLASS,
    ),
    "a singleton by a metaclass": (
        """
class Meta(type):
    def __call__(cls, *arguments):
        if cls not in _by: _by[cls] = super().__call__(*arguments)
        return _by[cls]
class One(Client, metaclass=Meta): pass
""",
        BY_CLASS,
    ),
    "a class that is called to set up a singleton": (
        """
class Meta(type):
    def __call__(cls):
        if cls not in _by: _by[cls] = super().__call__()
        return _by[cls]
class Global(metaclass=Meta):
    def __init__(self): self.client = None
    def attach(self, client): self.client = client
class initialize:
    def __init__(self, n): Global().attach(Client(n))
""",
        ["import math; lib.initialize(math.floor(3.5)); None", "lib.Global().client.n"],
    ),
    "a flag beside options": (
        """
_options, _configured = {}, False
def configure(**options):
    global _configured
    _options.update({'a': 1, **options}); _configured = True
def get():
    if not _configured: configure()
    return _options['a']
""",
        ["lib.configure(a=3)", "lib.get()"],
    ),
    "a counter of ids": (
        ONCE + "class Item:\n    def __init__(self): self.id = client().next()",
        ["a = lib.Item()", "b = lib.Item()", "c = lib.Item(); a.id, b.id, c.id"],
    ),
    "an object to which variables refer": (
        ONCE + "class Item:\n    def __init__(self): self.client = client()",
        ["a = lib.Item()", "b = lib.Item()", "a.client is b.client is lib.client()"],
    ),
    "the cell's numbers": (ONCE + "def log(row): return client().add(row)", ["lib.log(2.5)", "x = 70000 / 3; lib.log(x)", "lib.log(1)"]),
    "a stopwatch": (
        "_start = None\ndef tic():\n    global _start\n    _start = time.time()\ndef toc(): return time.time() - _start < 1000",
        ["lib.tic()", "lib.toc()"],
    ),
}
QUICK = {"only once", "a table by name", "a counter of ids", "an object to which variables refer"}


@pytest.mark.parametrize("name", [pytest.param(it, marks=() if it in QUICK else pytest.mark.heavy) for it in CASES])
@pytest.mark.parametrize("step", [MOVE, pytest.param(CRASH, marks=pytest.mark.heavy)], ids=["move", "crash"])
def test_it_travels(tmp_path, name, step):
    source, cells = CASES[name]
    check_beside_plain([with_library(tmp_path, HEAD + source), *(it for cell in cells for it in (step, cell))])


def test_each_process_makes_a_default_and_the_entries_of_a_cache_itself(tmp_path):
    source = HEAD + ONCE + "def get(n):\n    key = n, 1\n    if key not in _by: _by[key] = Client(n)\n    return _by[key]"
    show = "import os; lib.init().owner == lib.get(3).owner == str(os.getpid())"
    check_beside_plain([with_library(tmp_path, source), show, MOVE, show])


@pytest.mark.parametrize(("otherwise", "pinned"), [("raise RuntimeError('call start() first')", ["lib.*"]), ("start()", [])])
def test_a_start_that_only_the_notebook_can_repeat_pins_the_library(tmp_path, otherwise, pinned):
    source = f"_started = False\ndef start():\n    global _started\n    _started = True\ndef work():\n    if not _started: {otherwise}"
    with moving() as session:
        session.run(with_library(tmp_path, source), "lib.start()")
        assert session.pinned() == pinned
        assert ["start() has set up only this process" in it for it in session.notices] == [True] * len(pinned)
