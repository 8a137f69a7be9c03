"""The rarer places in which a library keeps state. Each notebook shows what it shows in a plain kernel."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

# The source of a library, and the cells that use it.
CASES = {
    "a table as a default": (
        """
def register(name, value, _table={}):
    _table[name] = value
    return dict(_table)
""",
        ["lib.register('a', 1)", "lib.register('b', 2)", "lib.register('c', 3)"],
    ),
    "a counter as a default": (
        """
def fresh(prefix='v', n=[0]):
    n[0] += 1
    return f'{prefix}{n[0]}'
""",
        ["a = lib.fresh()", "b = lib.fresh()", "a, b, lib.fresh()"],
    ),
    "a memo beside a list of plugins": (
        """
def fib(n, _m={0: 0, 1: 1}):
    if n not in _m: _m[n] = fib(n - 1) + fib(n - 2)
    return _m[n]
def warn(t, *, seen=set()): seen.add(t)
def plugins(add=None, *, _all=[]):
    if add: _all.append(add)
    return [p() for p in _all]
""",
        ["lib.fib(300) % 1000", "lib.fib(310) % 1000", "lib.plugins(lambda: 1)", "lib.plugins(lambda: 2)"],
    ),
    "the closure of a method": (
        """
def overloaded(f):
    table = {}
    def outer(self, x=None, add=None):
        if add: table[x] = add
        else: return table.get(type(x).__name__, f)(self, x)
    return outer
class P:
    @overloaded
    def show(self, x): return 'any'
""",
        ["lib.P().show('int', add=lambda s, x: 'int')", "lib.P().show(1)"],
    ),
    "the closure of a property": (
        """
def _option(default):
    value = default
    def get(self): return value
    def set(self, new):
        nonlocal value
        value = new
    return property(get, set)
class Config:
    level = _option(1)
_config = Config()
def set_level(n): _config.level = n
def level(): return _config.level
""",
        ["lib.set_level(5)", "lib.level()"],
    ),
    "a class method and a static one": (
        """
def counted(f):
    n = 0
    def wrapper(*a):
        nonlocal n
        n += 1
        return f(*a, n)
    return wrapper
class Node:
    @classmethod
    @counted
    def fresh(cls, n): return f'node{n}'
    @staticmethod
    def add(x, acc=[]): acc.append(x); return list(acc)
""",
        ["lib.Node.fresh(), lib.Node.add(1)", "lib.Node.fresh(), lib.Node.add(2)", "lib.Node.fresh(), lib.Node.add(3)"],
    ),
    "members of an enumeration": (
        """
import enum
class Level(enum.Enum):
    LOW = 1
    HIGH = 2
    def __init__(self, v): self.handlers = []; self.colour = 'grey'
    def paint(self, c): self.colour = c
""",
        ["lib.Level.LOW.paint('red')", "lib.Level.HIGH.handlers.append('x')", "lib.Level.LOW.colour, lib.Level.HIGH.handlers"],
    ),
    "a flag": (
        """
import enum
class Feature(enum.Flag):
    A = 1
    B = 2
    def __init__(self, v): self.enabled = False
def enable(f): f.enabled = True
""",
        ["lib.enable(lib.Feature.A); x = ~lib.Feature.A", "lib.Feature.A.enabled, x, x is lib.Feature.B"],
    ),
    "tables with special names": (
        """
__config__ = {'a': 1}
def configure(**k): __config__.update(k)
class Base:
    __registry__ = {}
    def __init_subclass__(cls): Base.__registry__[cls.__name__] = cls
""",
        ["lib.configure(a=2)", "lib.__config__", "class Mine(lib.Base): pass", "lib.Base.__registry__['Mine'] is Mine"],
    ),
    "a new special attribute": (
        """
class Base:
    @classmethod
    def alias(cls, n): cls.__alias__ = n
""",
        ["lib.Base.alias('x')", "lib.Base.__alias__"],
    ),
    "an event": (
        """
import threading
_stop = threading.Event()
def cancel(): _stop.set()
def cancelled(): return _stop.is_set()
""",
        ["lib.cancel()", "lib.cancelled()"],
    ),
    "an event in an object": (
        """
import threading
class Job:
    def __init__(self): self._cancel = threading.Event()
    def cancel(self): self._cancel.set()
    def resume(self): self._cancel.clear()
    def state(self): return self._cancel.is_set()
job = Job()
""",
        ["lib.job.cancel()", "lib.job.state()", "lib.job.resume()", "lib.job.state()"],
    ),
    "an event that marks the library's own work": (
        """
import threading
_ready = threading.Event(); _worker = None
def _start():
    global _worker
    _worker = threading.Thread(target=lambda: None); _worker.start(); _ready.set()
def send(x):
    if not _ready.is_set(): _start()
    _worker.join()
""",
        ["lib.send(1)", "lib.send(2)"],
    ),
    "a context for decimals": (
        """
import decimal
CTX = decimal.Context(prec=5)
def set_precision(n): CTX.prec = n
def div(a, b): return CTX.divide(decimal.Decimal(a), b)
""",
        ["lib.set_precision(9)", "lib.div(1, 3)"],
    ),
    "helpers with options": (
        """
import textwrap, json, pprint, reprlib, logging
_w = textwrap.TextWrapper(width=10); _e = json.JSONEncoder(); _r = reprlib.Repr(); _f = logging.Formatter('%(message)s')
def setup(w): _w.width = w; _e.indent = 1; _r.maxlist = 2
def show(t): return _w.wrap(t), _e.encode([1]), _r.repr([1,2,3,4])
""",
        ["lib.setup(4)", "lib.show('aaa bbb ccc')"],
    ),
    "a stack of exits": (
        """
import contextlib
_stack = contextlib.ExitStack(); log = []
def push(n): _stack.callback(log.append, n)
def close(): _stack.close(); return log
""",
        ["lib.push(1)", "lib.push(2)", "lib.close()"],
    ),
    "a sorter and a message": (
        """
import graphlib, email.message
_s = graphlib.TopologicalSorter(); _h = email.message.Message()
def dep(a, b): _s.add(a, b)
def order(): return list(_s.static_order())
def header(k, v): _h[k] = v
""",
        ["lib.dep('a', 'b'); lib.header('x', 'y')", "lib.order(), lib._h.items()"],
    ),
    "an object that changes its class": (
        """
class A:
    def go(self): self.__class__ = B; self.n = 1
class B:
    def back(self): self.__class__ = A
it = A()
def name(): return type(it).__name__
""",
        ["lib.it.go()", "lib.name(), lib.it.n", "lib.it.back()", "lib.name()"],
    ),
    "a stand-in that loads itself": (
        """
class Real:
    def __init__(self): self.f = open(__file__)
    def read(self): self.f.seek(0); return self.f.read(5)
class Lazy:
    def load(self): r = Real(); self.__dict__.update(vars(r)); self.__class__ = Real
    def read(self): self.load(); return self.read()
data = Lazy()
""",
        ["lib.data.load()", "lib.data.read()"],
    ),
    "the order of tables": (
        """
import collections
BACKENDS = collections.OrderedDict(a=1, b=2, c=3)
PLAIN = dict(a=1, b=2, c=3)
def prefer(n): BACKENDS.move_to_end(n, last=False)
def last(n): PLAIN[n] = PLAIN.pop(n)
""",
        ["lib.prefer('c')", "list(lib.BACKENDS)", "lib.last('a')", "list(lib.PLAIN)"],
    ),
    "a new first entry": (
        """
PLAIN = dict(a=1, b=2, c=3)
def first(n, v):
    old = dict(PLAIN); PLAIN.clear(); PLAIN[n] = v; PLAIN.update(old)
""",
        ["lib.first('z', 0)", "list(lib.PLAIN)"],
    ),
    "hooks that are sorted": (
        """
import collections
_hooks = collections.OrderedDict()
def hook(priority):
    def add(f):
        _hooks[f.__name__] = (priority, f)
        for k in sorted(_hooks, key=lambda k: _hooks[k][0]): _hooks.move_to_end(k)
        return f
    return add
def run(): return [f() for _, f in _hooks.values()]
hook(5)(lambda: 'own')
""",
        [
            "@lib.hook(9)\ndef late(): return 'late'",
            "@lib.hook(1)\ndef early(): return 'early'",
            "lib.run()",
            "@lib.hook(7)\ndef mid(): return 'mid'",
            "lib.run()",
        ],
    ),
    "a cached function as a registry": (
        """
import functools
class Channel:
    def __init__(self, n): self.n, self.level, self.sinks = n, 0, []
    def set_level(self, v): self.level = v
@functools.lru_cache(maxsize=32)
def channel(name, kind='a'): return Channel(name)
""",
        [
            "lib.channel('a', 'b').set_level(3)",
            "lib.channel('x').sinks.append(1)",
            "lib.channel('a', 'b').level, lib.channel('x').sinks",
            "lib.channel('x').level = 7",
            "lib.channel('x').level, lib.channel('y').level",
            "lib.channel.cache_clear()",
            "lib.channel('x').level",
        ],
    ),
    "a cached object in a variable": (
        """
import functools
class Channel:
    def __init__(self, n): self.n, self.level = n, 0
@functools.cache
def get_channel(name): return Channel(name)
""",
        ["c = lib.get_channel('a')", "c.level = 2", "lib.get_channel('a') is c"],
    ),
    "cached tables under keywords": (
        """
import functools
@functools.lru_cache
def config(env): return {'env': env, 'debug': False}
""",
        ["lib.config('dev')['debug'] = True", "lib.config('dev')", "lib.config(env='prod')['debug'] = True", "lib.config(env='prod')"],
    ),
    "a mere cache": (
        """
import functools, os
@functools.lru_cache
def parse(text): return [text, len(text)]
""",
        ["a = lib.parse('x'); b = [lib.parse(str(i)) for i in range(500)]", "a, len(b), lib.parse('x')", "del a, b"],
    ),
    "a cached class": (
        """
import functools
@functools.cache
class Settings:
    def __init__(self): self.level = 0
""",
        ["lib.Settings().level = 2", "lib.Settings().level"],
    ),
    "a weak set that is made at its first use": (
        """
import weakref
class Job:
    _all = None
    def __init__(self):
        if Job._all is None: Job._all = weakref.WeakSet()
        Job._all.add(self)
""",
        ["a = lib.Job()", "b = lib.Job()", "len(lib.Job._all)"],
    ),
    "weak tables with an object of the notebook": (
        """
import weakref
_subs = weakref.WeakSet(); _named = weakref.WeakValueDictionary()
def subscribe(o): _subs.add(o)
def name(n, o): _named[n] = o
def count(): return len(_subs), list(_named)
""",
        ["class A: pass", "a = A(); lib.subscribe(a); lib.name('x', a)", "lib.count()", "del a", "import gc; gc.collect(); lib.count()"],
    ),
    "a weak set of listeners": (
        """
import weakref
_subs = weakref.WeakSet()
def subscribe(o): _subs.add(o)
def unsubscribe(o): _subs.discard(o)
def fire():
    for s in _subs: s.n += 1
""",
        [
            "class A: n = 0",
            "a = A(); lib.subscribe(a)",
            "lib.fire()",
            "a.n",
            "lib.unsubscribe(a)",
            "lib.fire(); a.n",
            "lib.subscribe(a)",
            "lib.fire(); a.n",
            "a = A()",
            "import gc; gc.collect(); len(lib._subs)",
        ],
    ),
    "a signal": (
        """
import weakref
class Signal:
    def __init__(self): self.receivers = weakref.WeakSet()
    def connect(self, f): self.receivers.add(f); return f
    def send(self, x): return [f(x) for f in self.receivers]
started = Signal()
""",
        ["@lib.started.connect\ndef on(x): return x + 1", "lib.started.send(1)", "del on", "import gc; gc.collect(); lib.started.send(1)"],
    ),
    "a weak reference to an object of the library": (
        """
import weakref
class Topic:
    def __init__(self, parent=None): self.parent, self.listeners = parent and weakref.ref(parent), []
_root = Topic(); _topics = {}
def subscribe(name, f): _topics[name] = Topic(_root); _topics[name].listeners.append(f)
def is_rooted(name): return _topics[name].parent() is _root
""",
        ["def on(): pass", "lib.subscribe('a', on)", "lib.is_rooted('a')"],
    ),
    "a new order from functions with results": (
        """
import collections
ORDER, _backends = dict(a=1, b=2, c=3), collections.OrderedDict(a=1, b=2, c=3)
def flip(): items = list(ORDER.items())[::-1]; ORDER.clear(); ORDER.update(items); return len(items)
def prefer(name): _backends.move_to_end(name, last=False); return _backends[name]
class Queue:
    def __init__(self): self._jobs = dict(a=1, b=2, c=3)
    def delay(self, name): self._jobs[name] = self._jobs.pop(name); return self
queue = Queue()
def show(): return [list(it) for it in (ORDER, _backends, queue._jobs)]
""",
        ["n = lib.flip()", "lib.show()", "n = lib.prefer('c')", "lib.show()", "n = lib.queue.delay('a') is None", "lib.show()"],
    ),
    "a bag of options, whose setter may have a result": (
        """
import argparse
opts = argparse.Namespace(a=1)
def configure(value): opts.a = value; return True
def show(): return opts.a
""",
        ["done = lib.configure(5)", "lib.show()"],
    ),
}
QUICK = {"a class method and a static one", "cached tables under keywords", "hooks that are sorted", "a weak set of listeners", "an event"}


def cases(quick):
    return [pytest.param(name, marks=() if name in quick else pytest.mark.heavy) for name in CASES]


@pytest.mark.parametrize("name", cases(QUICK))
def test_a_move_after_each_cell(tmp_path, name):
    source, cells = CASES[name]
    check_beside_plain([with_library(tmp_path, source), *(step for cell in cells for step in (MOVE, cell))])


@pytest.mark.parametrize("name", cases(()))
def test_a_crash_after_each_cell(tmp_path, name):
    source, cells = CASES[name]
    check_beside_plain([with_library(tmp_path, source), *(step for cell in cells for step in (CRASH, cell))])


@pytest.mark.parametrize(
    ("source", "cell", "why"),
    [
        ("_names = (it for it in 'abc')\ndef name(): return next(_names)", "lib.name()", "lib._names is a generator"),
        ("_tags = {}\ndef tag(it, text): _tags[id(it)] = text", "it = []; lib.tag(it, 'a')", "lib._tags has the address"),
        pytest.param(
            "ANY, _by = object(), {}\ndef connect(f): _by[id(ANY)] = [f]",
            "f = lambda: 1; lib.connect(f)",
            "lib._by has the address",
            marks=pytest.mark.heavy,
        ),
    ],
)
def test_state_that_cannot_travel_pins_its_library(tmp_path, source, cell, why):
    with moving() as session:
        session.run(with_library(tmp_path, source), cell)
        assert session.pinned() == ["lib.*"] and why in session.notices[0]
