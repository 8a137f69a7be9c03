"""A library's state travels, although the code that writes it is in another module, or knows it by another name."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

STATE = """
import threading
class Plugin:
    def __init__(self, n): self.n = n
    def __repr__(self): return f'Plugin({self.n})'
class Holder:
    def __init__(self): self._active = None; self._tags = set(); self._by = {}
_table, _nested, _list, _holder, _local = {}, {'a': {}}, [], Holder(), threading.local()
_current = _lazy = None
__default__, __options__ = Holder(), {'a': 1}
def holder(): return _holder
def items(): return _list
def put(table, key, value): table[key] = value
def lazy():
    global _lazy
    if _lazy is None: _lazy = Plugin(0)
    return _lazy
def stack():
    if not hasattr(_local, 'stack'): _local.stack = []
    return _local.stack
def show(): return _table, _nested, _list, vars(_holder), _current, lazy(), stack(), vars(__default__), __options__
"""
HEAD = "import lib.state\nfrom . import state as _s\nfrom .state import *\nfrom .state import _holder, _nested, _table\n"
# Each is the body of `change(n)` in another module.
BODIES = {
    "an imported table": "_table[n] = 2.5; return n",
    "a global of the module": "_s._current = Plugin(n); return _s._current.n",
    "the new value as a result": "_s._current = Plugin(n); return _s._current",
    "the full name of the module": "lib.state._current = Plugin(n)",
    "an import in the function": "from .state import _list; _list.append(Plugin(n))",
    "an attribute": "_holder._active = Plugin(n); return n",
    "a set": "_holder._tags.add(n)",
    "an accessor": "holder()._by[n] = Plugin(n); return n",
    "a list from an accessor": "items().append(Plugin(n))",
    "a computed attribute": "setattr(_holder, f'_x{n}', Plugin(n))",
    "a helper": "put(_table, n, Plugin(n))",
    "a local variable": "inner = _nested['a']; inner[n] = Plugin(n)",
    "a place that is filled on demand": "_s._lazy = Plugin(n)",
    "a stack of the thread": "_s.stack().append(Plugin(n))",
    "an object under a special name": "_s.__default__._active = n",
    "a table under a special name": "_s.__options__['a'] = n",
}
QUICK = {"an imported table", "a helper", "a place that is filled on demand", "an object under a special name"}
# The modules of a large package are searched only if they have imported the state.
FILLERS = {f"other{n}": "" for n in range(30)}


def cells(step):
    return ["kept = lib.change(3)", step, "lib.show()", "kept = lib.change(4)", step, "lib.show()"]


@pytest.mark.parametrize("name", [pytest.param(it, marks=() if it in QUICK else pytest.mark.heavy) for it in BODIES])
@pytest.mark.parametrize("step", [MOVE, pytest.param(CRASH, marks=pytest.mark.heavy)], ids=["move", "crash"])
def test_a_writer_in_another_module(tmp_path, name, step):
    api = f"{HEAD}def change(n): {BODIES[name]}"
    check_beside_plain([with_library(tmp_path, "from .api import *", state=STATE, api=api), *cells(step)])


def test_a_writer_in_a_large_package(tmp_path):
    api = f"{HEAD}def change(n): _table[n] = 2.5; _s._current = Plugin(n); return n"
    importing = with_library(tmp_path, f"from .api import *\nfrom . import {', '.join(FILLERS)}", state=STATE, api=api, **FILLERS)
    check_beside_plain([importing, *cells(MOVE)])


def test_a_module_that_imports_the_state_from_its_package_comes_first(tmp_path):
    source = """
_table = {}
class Options:
    def __init__(self, n): self.n = n
def show():
    if not hasattr(show, '__options__'): change(0)
    return _table, show.__options__.n
def change(n): _table[n] = 2.5; show.__options__ = Options(n); return n
from . import inner
"""
    check_beside_plain([with_library(tmp_path, source, inner="from . import _table, show"), *cells(MOVE)])
