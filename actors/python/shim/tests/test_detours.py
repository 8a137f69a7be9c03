"""A cell's changes are safe at its reply, also if its code names neither the variable nor the library."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

# The import turns off the idle pass and the cheap look at everything, which would find any change.
LIBRARY = """
import ctypes, queue, sys, weakref
if "nbos_kernel" in sys.modules:
    from nbos_kernel.internal.detect import capture, scrub
    capture.FULL_PASS = capture._SHARE = 0
    scrub.Scrub._later = lambda *_: None
_kept, _watched, level = queue.SimpleQueue(), weakref.WeakSet(), 0
def keep(it): _kept.put(it)
def watch(it): _watched.add(it)
def call(): _kept.get()()
def write(): _kept.get()[0] = 7
def poke(): ctypes.c_double.from_address(_kept.get()).value = 7
def notify(): [it() for it in _watched]
def make():
    keep(it := [0])
    return it
def set_level(new):
    global level
    level = new
_weights, dumps = ctypes.c_int * 100_000, lambda: print("dump", file=open("dumps", "a"), flush=True)
_libc = ctypes.CDLL(None); _libc.calloc.restype = ctypes.c_void_p
class Model:
    def __init__(self): self.handle = ctypes.c_void_p(_libc.calloc(100_000, 4))
    def __del__(self): _libc.free(self.handle)
    def weights(self): return _weights.from_address(self.handle.value)
    def __call__(self): self.weights()[0] = 7
    def __getstate__(self): return dumps() or {**vars(self), "handle": bytes(self.weights())}
    def __setstate__(self, state):
        vars(self).update(state); self.__init__(); ctypes.memmove(self.handle, state["handle"], 400_000)
class Small(Model):
    def __init__(self): self.handle = ctypes.c_void_p(_libc.calloc(1, 4))
    def __getstate__(self): return dumps() or {"handle": self.weights()[0]}
    def __setstate__(self, state): self.__init__(); self.weights()[0] = state["handle"]
class Tool:
    def use(self, new): set_level(new)
    def fire(self): call()
"""
COUNTER = "class Counter:\n    n = 0\n    def __call__(self, *_): self.n = 7"
ROWS = "it = [[0] for _ in range(20_000)]"
# Each entry has the cells, and an expression that only the last of them makes 7.
HELD = {
    "the notebook as a module": ("import sys; it = [0]", "getattr(sys.modules[__name__], 'it')[0] = 7", "it[0]"),
    "the module of a class": ("import inspect; it = [0]", "getattr(inspect.getmodule(Counter), 'it')[0] = 7", "it[0]"),
    "the notebook in a variable": ("import __main__ as main; it, name = [0], 'it'", "getattr(main, name)[0] = 7", "it[0]"),
    "the globals in a variable": ("table = globals(); it, name = [0], 'it'", "table[name][0] = 7", "it[0]"),
    "instance": ("it = Counter(); lib.keep(it)", "lib.call()", "it.n"),
    "method": ("it = Counter(); lib.keep(it.__call__)", "lib.call()", "it.n"),
    "two names": ("it = also = [0]; lib.keep(it)", "lib.write()", "it[0]"),
    "shown": ("it = [0]; lib.keep(it); it", "lib.write()", "it[0]"),
    "part": ("it = {'a': ([0],)}; lib.keep(it['a'][0])", "lib.write()", "it['a'][0][0]"),
    "attribute": ("it = Counter(); it.log = [0]; lib.keep(it.log)", "lib.write()", "it.log[0]"),
    "class attribute": ("Counter.log = [0]; lib.keep(Counter.log)", "lib.write()", "Counter.log[0]"),
    "class": ("class It:\n    n = 0\n    def __init__(self): It.n = 7\nlib.keep(It)", "lib.call()", "It.n"),
    "instance without a name": ("it = [0]\nclass Step:\n    def __call__(self): it[0] = 7\nlib.keep(Step())", "lib.call()", "it[0]"),
    "result": ("it = {'a': lib.make()}", "lib.write()", "it['a'][0]"),
    "weak": ("it = Counter(); lib.watch(it)", "lib.notify()", "it.n"),
    "row": (ROWS, "lib.keep(it[15_000])", "lib.write()", "it[15_000][0]"),
    "renamed": (ROWS, "lib.keep(it[15_000])", "other = it[::-1]; del it", "lib.write()", "other[4999][0]"),
    "joined": (ROWS, "row = lib.make()", "it.append(row); del row", "lib.write()", "it[-1][0]"),
    "row in a tuple": ("it = [(at, [0]) for at in range(20_000)]; lib.keep(it[9][1])", "lib.write()", "it[9][1][0]"),
    "shared row": (ROWS, "part, row = it[::3], it[9]; lib.keep(row)", "lib.write()", "part[3][0]"),
    "weak row": ("it = [Counter() for _ in range(20_000)]; lib.watch(it[9])", "lib.notify()", "it[9].n"),
    "attributes of a row": ("it = [Counter() for _ in range(20_000)]; lib.keep(vars(it[9]))", "lib.write()", "vars(it[9])[0]"),
    "row after a count": (ROWS, "lib.set_level(len(it))", "lib.notify()", "lib.keep(it[9])", "lib.notify()", "lib.write()", "it[9][0]"),
    "array": ("import numpy as np; it = np.zeros(1_000_000); lib.keep(it[5:])", "lib.write()", "it[5]"),
    "address": ("import numpy as np; it = np.zeros(9); lib.keep(it.__array_interface__['data'][0])", "lib.poke()", "it[0]"),
    "after an error": ("it = Counter(); lib.keep(it); 1 / 0", "lib.call()", "it.n"),
    "tool in a list": (ROWS, "lib.keep(lambda row=it[15_000]: row.insert(0, 7)); tools = [lib.Tool()]", "tools[0].fire()", "it[15_000][0]"),
    "sqlite": (
        "import sqlite3; db = sqlite3.connect(''); it = Counter(); db.create_function('f', 0, it)",
        "db.execute('select f()');",
        "it.n",
    ),
    "finalizer": ("import weakref; it, end = Counter(), Counter(); weakref.finalize(end, it);", "del end", "it.n"),
    "codec": ("import codecs; it = Counter(); codecs.register(it)", "try: 'a'.encode('no')\nexcept LookupError: pass", "it.n"),
    "audit hook": ("it = {'a': {}}; sys.addaudithook(it['a'].__setitem__)", "sys.audit('mine', 7)", "it['a']['mine'][0]"),
    "gradient": (
        "import torch; it = Counter(); h = torch.ones(1, requires_grad=True) * 2; h.register_hook(it); loss = h.sum(); del h",
        "loss.backward()",
        "it.n",
    ),
    "closure": (
        "def make():\n    n = 0\n    def up(): nonlocal n; n = 7\n    lib.keep(up)\n    return lambda: n\nit = make()",
        "lib.call()",
        "it()",
    ),
    "generator": ("it = [0]; lib.keep((row.insert(0, 7) for row in [it]).__next__)", "lib.call()", "it[0]"),
    "attributes": ("it = Counter(); lib.keep(vars(it))", "lib.write()", "vars(it)[0]"),
    "buffer": ("it = bytearray(9); lib.keep(memoryview(it))", "lib.write()", "it[0]"),
    "series": ("import pandas as pd; it = pd.Series([0]); lib.keep(it.iloc)", "lib.write()", "it[0]"),
    "tensor": ("import torch; it = torch.nn.Linear(1, 1); lib.keep(it.bias.data)", "lib.write()", "it.bias.item()"),
    "twice": ("it = Counter(); lib.keep(it); lib.keep(it)", "lib.call()", "it.n = 0", "lib.call()", "it.n"),
    "library in a function": (ROWS, "lib.keep(it[9])\ndef run():\n    from lib import write\n    write()\ndel lib", "run()", "it[9][0]"),
    "writer": ("import csv, io; it = io.StringIO(); out = csv.writer(it)", "out.writerow([7]);", "it.getvalue()"),
    "fork": ("it = Counter(); os.register_at_fork(before=it)", "os.fork() or os._exit(0);", "it.n"),
    "own module": ("open('mine.py', 'w').write('log = [0]'); import mine; lib.keep(mine.log)", "lib.write()", "mine.log[0]"),
    "model": ("it = [lib.Model()]; lib.keep(it[0])", "lib.notify()", "lib.call()", "it[0].weights()[0]"),
    "one of many": ("it = [lib.Small() for _ in range(2000)]; lib.keep(it[9])", "lib.notify()", "lib.call()", "it[9].weights()[0]"),
    "row of many": (
        "it = [[lib.Small()] for _ in range(2000)]; lib.keep(lambda row=it[9]: row[0]())",
        "lib.notify()",
        "lib.call()",
        "it[9][0].weights()[0]",
    ),
    "pixels of many": (
        "from PIL import Image; it = [Image.new('L', (2, 2)) for _ in range(2000)]",
        "lib.keep(lambda pixels=it[9].load(): pixels.__setitem__((0, 0), 7))",
        "lib.notify()",
        "lib.call()",
        "it[9].getpixel((0, 0))",
    ),
    "method among many": (
        "it = [([], at) for at in range(2000)]; it.append(it[9][0].append); lib.keep(lambda add=it[-1]: add(7))",
        "lib.notify()",
        "lib.call()",
        "it[9][0][0]",
    ),
    "weak model": ("it = [lib.Model()]; lib.watch(it[0])", "lib.notify()", "it[0].weights()[0]"),
    "model after a count": ("it = lib.Model()", "lib.notify()", "lib.keep(it.__call__)", "lib.notify()", "lib.call()", "it.weights()[0]"),
    "model in a function": ("it = lib.Model(); it.do = lambda m=it: m(); lib.keep(it.do)", "lib.call()", "it.weights()[0]"),
    "handle of a model": (
        "it = lib.Model(); lib.keep(lambda at=it.handle: lib.ctypes.memset(at, 7, 1))",
        "lib.call()",
        "it.weights()[0]",
    ),
    "list in a model": ("it = lib.Model(); it.log = [0]; lib.keep(it.log)", "lib.notify()", "lib.write()", "it.log[0]"),
    "plain cell": ("it = {}; sys.addaudithook(it.__setitem__)", "it.clear()", "print(id(0))", "7 * ('builtins.id' in it)"),
    "row in sqlite": (
        ROWS,
        "import sqlite3; db = sqlite3.connect(''); db.create_function('f', 1, it[9].append)",
        "db.execute('select f(7)');",
        "it[9][-1]",
    ),
    "row in a finalizer": (ROWS, "import weakref; end = Counter(); weakref.finalize(end, it[9].append, 7);", "del end", "it[9][-1]"),
    "row in a hook": (ROWS, "os.register_at_fork(before=lambda row=it[9]: row.append(7))", "os.fork() or os._exit(0);", "it[9][-1]"),
}
# Each entry has a cell that gives CALLBACK to Python, and one that makes Python call it.
LOOP = "import asyncio; asyncio.get_running_loop()"
OF_PROCESS = {
    "finalize": ("from weakref import finalize as last; end = Counter(); last(end, CALLBACK);", "end = None"),
    "Finalize": ("import multiprocessing.util as util; end = Counter(); util.Finalize(end, CALLBACK);", "del end"),
    "register_at_fork": ("def set_up(): os.register_at_fork(before=CALLBACK)\nset_up()", "os.fork() or os._exit(0);"),
    "addaudithook": ("sys.addaudithook(lambda event, args, do=CALLBACK: args == (12345,) and do())", "sys.audit('mine', 12345)"),
    "setprofile": ("sys.setprofile(lambda frame, event, arg, do=CALLBACK: arg is oct and do())", "oct(1);"),
    "set_exception_handler": (f"{LOOP}.set_exception_handler(CALLBACK)", f"{LOOP}.call_exception_handler({{}})"),
}
OF_OBJECTS = {
    "trace": ("import sqlite3; db = sqlite3.connect(''); db.set_trace_callback(CALLBACK)", "db.execute('select 1');"),
    "autograd": (HELD["gradient"][0].replace("it = Counter(); ", "").replace("(it)", "(CALLBACK)"), "loss.backward()"),
}
ARRAY = "import numpy as np; it = np.zeros((20, 9000))"
for keeper, (give, call) in (OF_PROCESS | OF_OBJECTS).items():
    for part, data in ("row", ROWS), ("array", ARRAY):
        cell = give.replace("CALLBACK", "(lambda *_, row=it[9]: row.__setitem__(0, 7))")
        HELD[f"{part} by {keeper}"] = data, cell, "assert it[9][0] == 0", call, "it[9][0]"
# The standard library keeps these where nbos has no rule.
RARE = "import pkgutil; pkgutil.iter_importer_modules.register(int, {});"
FUNCTIONS = {
    "default": ("pass", "lambda at, n, row=it[9]: row.__setitem__(at, n)"),
    "closure": ("def make(row): return lambda at, n: row.__setitem__(at, n)", "make(it[9])"),
    "inner function": ("def make():\n    def put(at, n): it[9][at] = n\n    return put", "make()"),
    "function from a method": ("class M:\n    def make(self): return lambda at, n: it[9].__setitem__(at, n)", "M().make()"),
}
for way, (maker, made) in FUNCTIONS.items():
    for part, data in ("row", ROWS), ("array", ARRAY):
        HELD[f"{part} by a rare {way}"] = data, maker, RARE.format(made), "pkgutil.iter_importer_modules(0, 7);", "it[9][0]"
UMASK = "os.umask(0)"
SETTINGS = {
    "list": ("steps = [lib.set_level]", "steps[0](7)", "lib.level"),
    "long list": ("steps = [{'do': lib.set_level} for _ in range(2000)]", "steps[5]['do'](7)", "lib.level"),
    "partial": ("import functools; step = functools.partial(lib.set_level, 7)", "step()", "lib.level"),
    "object": ("tools = {'a': lib.Tool()}", "tools['a'].use(7)", "lib.level"),
    "module": ("tools = [lib]", "tools[0].set_level(7)", "lib.level"),
    "attribute of a module": ("tools = [lib]", "tools[0].level = 7", "lib.level"),
    "setter in a closure": ("step = (lambda do: lambda: do(7))(lib.set_level)", "step()", "lib.level"),
    "text": ("import cProfile", "cProfile.run('lib.set_level(7)')", "lib.level"),
    "builtin": ("steps = [os.umask]", "steps[0](7);", UMASK),
    "builtin in a class": ("Counter.do = os.umask; it = Counter()", "it.do(7);", UMASK),
    "builtin in a text": ("import cProfile", "cProfile.run('os.umask(7)')", UMASK),
    "builtin in a callback": ("lib.keep(lambda: os.umask(7))", "lib.call()", UMASK),
    "builtin that a library holds": ("import functools; lib.keep(functools.partial(os.umask, 7))", "lib.call()", UMASK),
    "environment": ("tables = [os.environ]", "tables[0]['N'] = '7'", "os.environ.get('N', 0)"),
    "signal": ("import signal; steps = [signal.signal]; f = lambda *_: 7", "steps[0](10, f);", "signal.getsignal(10)()"),
    "calendar": ("import calendar; steps = [calendar.setfirstweekday]", "steps[0](6)", "calendar.firstweekday() + 1"),
    "mimetypes": ("import mimetypes; steps = [mimetypes.add_type]", "steps[0]('7', '.my')", "mimetypes.guess_type('a.my')[0]"),
    "logging": ("import logging; steps = [logging.getLogger('a').setLevel]", "steps[0](7)", "logging.getLogger('a').level"),
    "numpy": ("import numpy as np; steps = [np.set_printoptions]", "steps[0](precision=7)", "np.get_printoptions()['precision']"),
    "seed": ("import numpy as np; steps = [np.random.seed]", "steps[0](7)", "np.random.get_state()[1][0]"),
    "pandas": ("import pandas as pd; steps = [pd.set_option]", "steps[0]('display.max_rows', 7)", "pd.options.display.max_rows"),
    "matplotlib": ("import matplotlib as m; steps = [m.rc]", "steps[0]('font', size=7)", "m.rcParams['font.size']"),
    "torch": ("import torch; steps = [torch.set_num_threads]", "steps[0](7)", "torch.get_num_threads()"),
    "patch": ("import math; modules = [math]", "for it in modules: it.erf = lambda _: 7", "math.erf(0)"),
    "class in a list": ("tools = [lib.Tool]", "tools[0]().use(7)", "lib.level"),
    "default": ("def step(do=lib.set_level): do(7)", "step()", "lib.level"),
    "output": ("[lib.set_level]", "_[0](7)", "lib.level"),
    "options in a list": ("import pandas as pd; parts = [pd.options.display]", "parts[0].max_rows = 7", "pd.options.display.max_rows"),
    "table in a list": ("import matplotlib as m; parts = [m.rcParams]", "parts[0]['font.size'] = 7", "m.rcParams['font.size']"),
    "name as a text": ("name = 'uma' + 'sk'", "getattr(os, name)(7);", UMASK),
    "rare setter": ("import gettext; steps = [gettext.textdomain]", "steps[0]('7');", "gettext.textdomain()"),
    "kept result": (
        "open('mine.py', 'w').write('import json, os\\nclass E(json.JSONEncoder):\\n def default(s, o): old = os.umask(7)')",
        "import json, mine",
        "json.dumps(1j, cls=mine.E);",
        UMASK,
    ),
}
CASES = HELD | SETTINGS
QUICK = (
    "the notebook as a module",
    "the globals in a variable",
    "method",
    "row",
    "list",
    "builtin",
    "array by finalize",
    "row by a rare closure",
)


@pytest.mark.parametrize("name", [it if it in QUICK else pytest.param(it, marks=pytest.mark.heavy) for it in CASES])
def test_a_change_on_a_detour_survives_a_crash_at_the_reply(tmp_path, name):
    *before, cell, value = CASES[name]
    if "import torch" in "".join(before):
        pytest.importorskip("torch")
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY) + ", os", COUNTER)
        for it in before:
            assert (session.attempt(it).status == "error") == ("1 / 0" in it)
        session.run("os.getcwd();", cell)
        session.crash()
        assert session.run(f"print(int({value}))") == "7"


@pytest.mark.heavy
@pytest.mark.parametrize("change", [MOVE, CRASH])
@pytest.mark.parametrize("keeper", OF_PROCESS)
def test_only_the_first_cell_in_another_process_hears_of_a_callback_that_stayed(keeper, change):
    with moving() as session:
        session.run("import os, sys", COUNTER, OF_PROCESS[keeper][0].replace("CALLBACK", "Counter()"), "1")
        assert session.notices == session.pinned() == []
        change(session)
        session.run("1")
        [notice] = session.notices
        assert "NB0421" in notice and f"to {keeper}()" in notice
        session.run("os.getcwd()")
        session.crash()
        session.run("1")
        assert session.notices == [notice]


@pytest.mark.heavy
def test_callbacks_that_have_ended_or_travel_get_no_notice():
    made = "a, b, log = Counter(), Counter(), []; kept = weakref.finalize(a, log.append, 1); weakref.finalize(b, log.append, 2);"
    cells = ["import sys, tempfile, weakref; folder = tempfile.TemporaryDirectory()", COUNTER, made, "sys.setprofile(Counter())"]
    check_beside_plain([*cells, "del b; sys.setprofile(None)", MOVE, "del a; folder.cleanup(); log"])


@pytest.mark.parametrize("models", ["{'a': lib.Model()}", "[lib.Small() for _ in range(2000)]"])
def test_a_model_that_no_library_holds_is_not_written_out_again(tmp_path, models):
    with moving(NBOS_CHECK="off") as session:
        session.run(with_library(tmp_path, LIBRARY), f"models = {models}", "open('dumps', 'w').close()")
        assert session.run("lib.notify()", "lib.notify()", "print(open('dumps').read())") == ""
        assert session.run("len(models)", "open('dumps', 'w').close()", "lib.notify()", "print(open('dumps').read())") == ""
        assert "dump" in session.run("len(models)", "print(open('dumps').read())")


@pytest.mark.heavy
@pytest.mark.parametrize(
    "row",
    ["{'a': (1, 2), 'b': [at]}", "Counter()", "(at, {at}, datetime.date.today())", "collections.Counter('ab')", "Image.new('L', (2, 2))"],
)
def test_records_that_a_library_has_let_go_are_left_alone(tmp_path, row):
    with moving() as session:
        session.run(
            with_library(tmp_path, LIBRARY) + ", collections, datetime; from PIL import Image",
            COUNTER,
            f"rows = [{row} for at in range(20_000)]",
        )
        session.run("rows2, rows3 = rows[::-2], rows[5]", "rows[7]", "lib.set_level(len(rows))")
        assert "rows" not in session.run("lib.notify()", "%nbos why")
        assert "rows" in session.run("lib.keep(rows[9])", "lib.notify()", "%nbos why")


def test_inner_functions_that_have_ended_cost_later_cells_no_look(tmp_path):
    helper = "def f(k=1): return sorted(range(3), key=lambda at: rows[at][0] / k), sum(k for _ in rows if k is not END), [k for _ in rows]"
    model = "class M:\n    def go(self, k): print(max([1], key=lambda _: len(rows) is k))\n    def make(self, k): return lambda: rows[k]"
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY) + ", os", "END = 'end'; rows = [[0] for _ in range(20_000)]", helper, model)
        for code in ("f()", "m = [M()]", "m[0].go(1)", "g = m[0].make(1)", "del g; m[0].go(1)", "f(0)", "1 / 0", "f()"):
            session.touches(code)
            session.attempt(code)
            assert "rows" not in session.run("os.getcwd()", "%nbos why"), code
        session.move()
        assert "rows" not in session.run("f()", "os.getcwd()", "%nbos why")
