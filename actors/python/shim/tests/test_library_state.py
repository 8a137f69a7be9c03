"""State inside a library is found wherever it lies and whatever has set it. The library's own work stays where it is."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import Moving, moving
from test_unknown_libraries import Site

LIBRARY = """
import collections, contextvars, functools, importlib, os, socket, sys, threading, time

_depth, _table, _kept, _local = 0, {"a": 1}, [], threading.local()
_unit, run = contextvars.ContextVar("unit", default="m"), None
def a(x): return _b(x) or 1
def _b(x): _c(x)
def _c(x): _d(x)
def _d(x): _e(x)
def _e(x):
    global _depth
    _depth = x
def unit(name): return _unit.set(name) and 1
def note(name, value): _table[name] = value
def keep(it): _kept.append(it)
def tick(): _kept[0].n += 1
def begin(name): _local.runs = [name], os.getpid()
def runs(): return _local.runs[0] if _local.runs[1] == os.getpid() else []
def _pair():
    value = 0
    def put(new):
        nonlocal value
        value = new
    return put, lambda: value
put, got = _pair()
class Printer:
    _settings = {}
    @classmethod
    def take(cls, **settings):
        for key, value in settings.items(): cls._settings[key] = value
def pretty(): Printer.take(unicode=True)
class Screen:
    def __init__(self, width=80): self._width = width
    def resize(self, width): self._width = width
_main, _lazy, _screens, _stack = Screen(), None, [Screen()], []
def renew(**options): _main.__dict__ = Screen(**options).__dict__
def screen(width=80):
    global _lazy
    if _lazy is None: _lazy = Screen(width)
    return _lazy
class Shelf:
    def __init__(self): self._all = {}
    def __setitem__(self, name, width): self._all[name] = Screen(width)
    def __getitem__(self, name):
        if name not in self._all: self._all[name] = Screen()
        return self._all[name]
shelf = Shelf()
def push(): _stack.append((_main, _mark))
_mark, _names = object(), {}
def enrol(name, it): _table[name] = it; _names[it] = name
def __getattr__(name):
    if name != "part": raise AttributeError(name)
    return importlib.import_module(PART)
def start(): _start(sys.modules[__name__])
def _start(module): module.run, module._depth = socket.socket(), 5
def finish(): sys.modules[__name__].run = None

_squares, _links, _number, _ready, _when = {}, {}, 0, False, 0.0
def _prepare():
    global _ready
    _ready = True
def _link(name):
    try: return _links[name]
    except KeyError: link = _links[name] = socket.socket()
    return link
class _Engine:
    _up = False
    def boot(self):
        if self._up: return
        self._code, self._up = socket.socket(), True
_engine, _pump = _Engine(), Screen()
del _Engine
def work(name, x):
    global _number, _when
    _engine.boot()
    vars(_pump).update(link=socket.socket(), on=True)
    if not _ready: _prepare()
    _number += 1
    _when = time.time()
    if (name, x) not in _squares: _squares[name, x] = x * x
    return _link(name) and _squares[name, x]
"""

# The cells, the question after a move, and its answer.
CASES = {
    "deep": (["it = LIB.a(3 + len('a'))"], "LIB._depth", "4"),
    "by text": (["exec('LIB.a(6)')"], "LIB._depth", "6"),
    "thread": (["import threading; t = threading.Thread(target=LIB.a, args=[7]); t.start(); t.join(); del t"], "LIB._depth", "7"),
    "context variable": (["it = LIB.unit('km')"], "LIB._unit.get()", "'km'"),
    "closure": (["LIB.put(3)"], "LIB.got()", "3"),
    "no argument": (["LIB.pretty()"], "LIB.Printer._settings", "{'unicode': True}"),
    "order": (["for it in 'mzb': LIB.note(it, 2)", "LIB.note('m', 3)"], "LIB._table", "{'a': 1, 'm': 3, 'z': 2, 'b': 2}"),
    "hidden from forks": (["LIB.begin('first')"], "LIB.runs()", "['first']"),
    "imported on demand": (["LIB.part.a(8)"], "LIB.part._depth", "8"),
    "another dictionary": (["LIB.renew(width=9)"], "LIB._main._width", "9"),
    "made on demand": (["LIB.screen().resize(4)"], "LIB.screen()._width", "4"),
    "made earlier": (["LIB.screen();", "LIB.screen().resize(5)"], "LIB.screen()._width", "5"),
    "table with defaults": (["LIB.shelf['a'] = 3"], "LIB.shelf['a']._width", "3"),
    "in a list": (["LIB._screens[0].resize(6)"], "LIB._screens[0]._width", "6"),
    "object of the library": (["LIB.push()"], "LIB._stack == [(LIB._main, LIB._mark)]", "True"),
    "object of the notebook": (["class Box: n = 0\nbox = Box(); LIB.keep(box)", "LIB.tick()"], "box.n, LIB._kept[0] is box", "(1, True)"),
}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Site:
    return Site(tmp_path_factory.mktemp("libraries"))


@pytest.fixture
def session(site: Site, request: pytest.FixtureRequest) -> Iterator[Moving]:
    with moving(**getattr(request, "param", {})) as made:
        made.run(f"import sys; sys.path.append({str(site.directory)!r})")
        yield made


def places(session: Moving) -> list[str]:
    return [key for key in session.manifest.groups if key.startswith("@place:state:")]


@pytest.mark.parametrize("session", [{}, {"NBOS_SCANNER": "off"}], indirect=True, ids=["scanner", "python"])
def test_state_is_safe_at_the_reply_and_moves(session: Moving, site: Site) -> None:
    names = {case: site.python(f"PART = {site.python(LIBRARY)!r}" + LIBRARY) for case in CASES}
    for case, (cells, _, _) in CASES.items():
        first, *rest = (it.replace("LIB", names[case]) for it in cells)
        for code in (f"import {names[case]}\n{first}", *rest):
            result = session.attempt(code)
        assert b"@place:state:" in result.body, case
    for leave in (session.crash, session.move):
        leave()
        answers = {case: session.run(question.replace("LIB", names[case])) for case, (_, question, _) in CASES.items()}
        assert answers == {case: answer for case, (_, _, answer) in CASES.items()}
    assert session.notices == [] and session.pinned() == []


def test_the_code_that_imports_a_library_may_set_it_too(session: Moving, site: Site) -> None:
    first, second = site.python(LIBRARY), site.python(LIBRARY)
    session.run(f"open('mine.py', 'w').write('import {first} as lib; lib.a(2)')", "import mine")
    session.run(f"if True:\n    import {second} as lib; lib.a(3)")
    session.crash()
    assert session.run("mine.lib._depth, lib._depth") == "(2, 3)" and session.notices == []


def test_caches_counters_and_imports_are_not_sent(session: Moving, site: Site) -> None:
    name = site.python(LIBRARY)
    plugin = site.python(f"import {name}; {name}.keep('plugin')")
    session.run(f"import {name} as lib", "it = lib.work('a', 2)", f"lib.work('b', 3)\nimport {plugin}\nlib.work('c', 1)")
    session.move()
    assert session.run("lib._ready, lib._squares, lib._kept") == "(False, {}, ['plugin'])"
    assert places(session) == session.notices == session.pinned() == []


def test_a_run_that_cannot_travel_pins_its_library_until_it_ends(session: Moving, site: Site) -> None:
    name = site.python(LIBRARY)
    session.run(f"import {name} as lib", "lib.start()")
    assert session.touches("lib.a(1)") == [f"{name}.*"] and places(session) == []
    session.run("lib.finish()")
    assert session.pinned() == []
    session.crash()
    assert session.run("lib.run, lib._depth") == "(None, 5)" and len(session.notices) == 1


def test_half_a_registry_does_not_travel(session: Moving, site: Site) -> None:
    name = site.python(LIBRARY)
    session.run(f"import socket, {name} as lib", "lib.enrol('b', socket.socket())")
    assert session.pinned() == [f"{name}.*"]
    session.crash()
    assert session.run("lib._table") == "{'a': 1}"


def test_a_library_never_gets_a_placeholder(session: Moving, site: Site) -> None:
    name = site.python(LIBRARY)
    session.run(f"import socket, {name} as lib; lib.note('b', [])", "lib._table['b'].append(socket.socket())")
    assert session.pinned() == [f"{name}.*"]
    session.crash()
    assert session.run("lib._table") == "{'a': 1}"
    assert any(f"ran without the state of {name}" in it for it in session.notices)


def test_the_idle_kernel_finds_the_change_of_a_cell_that_names_no_library(session: Moving, site: Site) -> None:
    session.run(f"import {site.python(LIBRARY)} as lib; calls = [lib.a]")
    session.move()
    session.run("calls[0](9)")
    while not any(b"_depth" in body for _, body in session.here.found) and not places(session):
        session.here.frame("delta")
    session.run("pass")
    session.crash()
    assert session.run("lib._depth") == "9"


def test_a_table_that_mirrors_compiled_code_does_not_travel_alone(session: Moving, site: Site) -> None:
    name = site.python(f"import {site.native()} as core\n_names = {{}}\ndef name(text, n): core.push(n); _names[text] = n")
    session.run(f"import {name} as lib", "lib.name('a', 1)")
    assert session.pinned() == [f"{name}.*"] and places(session) == []


SINGLETON = """
#include <Python.h>
static PyObject *value;
static PyObject *make(PyObject *m, PyObject *cls) { return PyObject_CallNoArgs(cls); }
static PyObject *get(PyObject *m, PyObject *self) { return Py_NewRef(value ? value : Py_None); }
static PyObject *put(PyObject *m, PyObject *both) { value = Py_NewRef(PyTuple_GetItem(both, 1)); Py_RETURN_NONE; }
static PyMethodDef all[] = {{"make", make, METH_O}, {"get", get, METH_O}, {"put", put, METH_VARARGS}, {NULL}};
static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "NAME", NULL, -1, all};
PyMODINIT_FUNC PyInit_NAME(void) { return PyModule_Create(&module); }
"""
WRAPPER = """
class Day: pass
class Settings:
    @staticmethod
    def instance(cls=[]): return core.make(cls[0])
    day = property(core.get, core.put)
Settings.instance.__defaults__[0].append(Settings)
"""


def test_a_property_of_a_compiled_singleton_travels_or_pins_its_library(session: Moving, site: Site) -> None:
    name = site.python(f"import {site.native(SINGLETON)} as core\n{WRAPPER}")
    session.run(f"import {name} as lib", "lib.Settings.instance().day = 3")
    session.crash()
    assert session.run("lib.Settings.instance().day") == "3" and session.pinned() == []
    session.run("lib.Settings.instance().day = lib.Day()")
    assert session.pinned() == [f"{name}.*"]


def test_the_tables_of_known_libraries_keep_their_own_rules(session: Moving, site: Site) -> None:
    session.run(f"import numpy, {site.python('from sys import path')} as lib", "lib.path.append('more')")
    session.run("numpy.polynomial.set_default_printstyle('ascii'); numpy.ma.masked_print_option.set_display('?')")
    session.crash()
    assert session.run("print(sys.path.count('more'), numpy.ma.masked, numpy.polynomial.Polynomial([1, 2]))") == "1 ? 1.0 + 2.0 x"
    assert places(session) == []


OF_KNOWN_LIBRARIES = {
    "import gettext; gettext.textdomain('mine')": "gettext.textdomain()",
    "from zoneinfo import reset_tzpath; import zoneinfo; reset_tzpath(['/a'])": "zoneinfo.TZPATH",
    "from pandas.tseries.holiday import USFederalHolidayCalendar as US; US.rules.pop();": "len(US().holidays('2024', '2025'))",
    "import joblib; joblib.register_parallel_backend('mine', joblib.parallel.ThreadingBackend)": "joblib.Parallel(backend='mine')([])",
    "import matplotlib as mpl, matplotlib.dates; mpl.dates.set_epoch('2000-01-01')": "mpl.dates.num2date(1).year",
    "mpl.color_sequences.register('mine', ['r'])": "mpl.color_sequences['mine']",
    "from matplotlib.font_manager import fontManager as fonts; fonts.addfont(mpl.get_data_path() + '/fonts/ttf/cmb10.ttf')": (
        "len(mpl.font_manager.fontManager.ttflist)"
    ),
}
OF_TORCH = {
    "import torch; torch.hub.set_dir('/a')": "torch.hub.get_dir()",
    "torch.distributions.Distribution.set_default_validate_args(False)": "torch.distributions.Normal(0, -1)",
    "def prepare(): torch.serialization.add_safe_globals([range])\nprepare()": "range in torch.serialization.get_safe_globals()",
    "torch.multiprocessing.set_sharing_strategy('file_system')": "torch.multiprocessing.get_sharing_strategy()",
    "torch.set_flush_denormal(True)": "torch.tensor([1e-323], dtype=torch.float64).item()",
    "torch.set_autocast_cache_enabled(False)": "torch.is_autocast_cache_enabled()",
    "torch.autograd.set_multithreading_enabled(False);": "torch.autograd.is_multithreading_enabled()",
    "torch.sparse.check_sparse_tensor_invariants.enable()": "torch.sparse.check_sparse_tensor_invariants.is_enabled()",
    "torch.compiler.set_stance('force_eager');": "torch._dynamo.eval_frame._stance.stance",
    "from torch.serialization import set_crc32_options as sums; sums(False)": "torch.serialization.get_crc32_options()",
    "torch.backends.mkldnn.enabled = False": "torch.backends.mkldnn.enabled",
    "hook = torch.nn.modules.module.register_module_forward_hook(lambda net, given, out: out + 1)": "torch.nn.Identity()(1)",
}


def test_options_of_known_libraries_move_without_a_rule() -> None:
    asking = f"print({', '.join(OF_KNOWN_LIBRARIES.values())})"
    check_beside_plain([*OF_KNOWN_LIBRARIES, CRASH, asking, "gettext.textdomain('other')", MOVE, asking])


@pytest.mark.heavy
def test_options_and_global_hooks_of_torch_move_without_a_rule() -> None:
    pytest.importorskip("torch")
    asking = f"print({', '.join(OF_TORCH.values())})"
    check_beside_plain([*OF_TORCH, MOVE, asking, CRASH, asking, "hook.remove()", asking, MOVE, asking])


BEHIND_WRAPPERS = {
    "import multiprocessing as mp; mp.set_forkserver_preload(['json'])": "mp.forkserver._forkserver._preload_modules",
    "import collections.abc as abc, numpy as np; abc.Sequence.register(np.ndarray);": "isinstance(np.ones(1), abc.Sequence)",
    "import os; os.environ['B'] = 'b'; os.putenv('A', 'a'); os.unsetenv('B')": "os.popen('echo $A-$B').read(), os.getenv('A')",
    "from matplotlib import dates, units; from pandas.plotting import register_matplotlib_converters as prepare; prepare()": (
        "sorted((str(cls), type(it).__name__) for cls, it in units.registry.items())"
    ),
}


@pytest.mark.parametrize("leave", [MOVE, CRASH])
def test_options_behind_wrappers_and_entries_of_libraries_move(leave) -> None:
    asking = f"print({', '.join(BEHIND_WRAPPERS.values())})"
    back = "import pandas as pd; pd.plotting.deregister_matplotlib_converters(); os.environ['A'] = 'new'"
    concise = "units.registry[np.datetime64] = dates.ConciseDateConverter(); os.environ['C'] = 'c'"
    check_beside_plain([*BEHIND_WRAPPERS, leave, asking, back, leave, asking, concise, leave, asking])


def test_a_followed_call_leaves_profilers_and_errors_as_they_are() -> None:
    failing = "try:\n    mp.set_start_method('none')\nexcept ValueError as error:\n    print(error)"
    own = "def mine(*_): pass\nsys.setprofile(mine); mp.set_executable('a'); print(sys.getprofile() is mine); sys.setprofile(None)"
    check_beside_plain(["import sys, multiprocessing as mp; mp.set_executable('b'); print(sys.getprofile())", failing, own])


def test_the_own_work_of_known_libraries_stays() -> None:
    with moving() as session:
        session.run("import inspect, random, re, tempfile, uuid, matplotlib.pyplot as plt")
        session.run("re.sub('a', 'b', 'c'); tempfile.gettempdir(); uuid.uuid1(); inspect.getmodule(inspect.currentframe()); random.seed(1)")
        session.run("plt.ion(); plt.plot([1]); plt.show(); plt.close('all')")
        assert [key for key in session.manifest.groups if key.startswith("@place:state:")] == []


DRAWING = """
import logging, random
_source, _log = random.Random(), logging.getLogger(__name__)
_log.setLevel(20)
def seed(it): _source.seed(it)
def draw(): return _source.random()
def quiet(): _log.setLevel(40)
"""


def test_the_seeded_generator_and_the_verbosity_of_a_library_move(tmp_path) -> None:
    site = Site(tmp_path)
    start = [f"import sys; sys.path.append({str(site.directory)!r})", f"import {site.python(DRAWING)} as lib; lib.quiet(); lib.seed(1)"]
    asking = "lib.draw(), lib._log.level"
    check_beside_plain([*start, MOVE, asking, MOVE, asking, CRASH, asking])


@pytest.mark.heavy
@pytest.mark.parametrize("store", ["setattr(sys.modules[__name__], name, Unit(size))", "globals()[name] = Unit(size)"])
@pytest.mark.parametrize("cell", ["lib.define('fortnight', 14)", "for it in 'fortnight week'.split(): lib.define(it, 14)"])
def test_a_global_with_a_computed_name_travels(tmp_path, store: str, cell: str) -> None:
    source = "import sys\nclass Unit:\n    def __init__(self, size): self.size = size\n"
    source += f"def define(name, size): {store}\ndef __getattr__(name): raise AttributeError(name)"
    check_beside_plain(
        [with_library(tmp_path, source), cell, CRASH, "from lib import fortnight; fortnight.size", MOVE, "lib.fortnight.size"]
    )


STARTS_ONCE = """
import os
FLAG, _owner, LIMIT = False, 0, 1
def run():
    global FLAG, _owner
    if not FLAG:
        _owner = os.getpid()
        FLAG = True
    return _owner == os.getpid(), LIMIT
class Engine:
    FLAG, _owner = False, 0
    @classmethod
    def run(cls):
        if not cls.FLAG:
            cls._owner = os.getpid()
            cls.FLAG = True
        return cls._owner == os.getpid()
"""


@pytest.mark.parametrize("flag", ["_started", "started"])
@pytest.mark.parametrize("code", ["vars(options)", "options.__dict__", "for it in wanted.items(): setattr(lib, *it)"])
def test_a_note_of_a_library_is_no_patch_of_a_cell_that_may_set_any_attribute(tmp_path, flag, code):
    start = with_library(tmp_path, STARTS_ONCE.replace("FLAG", flag)) + "; import argparse; options = argparse.Namespace()"
    use = "lib.run(), lib.Engine.run()"
    check_beside_plain([start, "wanted = {'LIMIT': 5}", f"{code}\n{use}", MOVE, use, CRASH, use])


def test_an_option_that_is_set_by_a_computed_name_moves_although_its_library_sets_it_too(tmp_path):
    source = "LEVEL = _depth = 1\ndef reset():\n    global LEVEL, _depth\n    LEVEL = _depth = 1\n"
    names = f"import tempfile; wanted = [(lib, 'LEVEL', 3), (lib, '_depth', 4), (tempfile, 'tempdir', {str(tmp_path)!r})]"
    look = "lib.LEVEL, lib._depth, tempfile.gettempdir()"
    check_beside_plain([with_library(tmp_path, source), names, "lib, tempfile\nfor it in wanted: setattr(*it)", CRASH, look])


SESSIONS = """
import itertools, weakref
_living, _ids = weakref.WeakValueDictionary(), itertools.count(1)
class Session:
    def __init__(self):
        self.key = next(_ids)
        _living[self.key] = self
    def is_known(self): return _living.get(self.key) is self
def maker(): return type("Session", (Session,), {})
"""


@pytest.mark.parametrize("cls", ["Own = lib.maker()", "class Own(lib.Session): pass"])
def test_an_object_of_a_derived_class_keeps_its_entry_in_a_weak_table(tmp_path, cls):
    asked = "[it.is_known() for it in all], Own().key"
    check_beside_plain([with_library(tmp_path, SESSIONS), cls, "all = [Own(), Own()]", MOVE, asked, CRASH, asked])


GENERICS = """
import weakref
_made = weakref.WeakValueDictionary()
class Model:
    def __class_getitem__(cls, item):
        if (found := _made.get((cls, item))) is None:
            found = _made[cls, item] = type(cls.__name__, (cls,), {"item": item, "__module__": cls.__module__})
        return found
"""


def test_a_library_finds_the_class_that_it_has_made_for_a_generic_one(tmp_path):
    made = "class Box(lib.Model): pass\nclass Item: pass\nall = [Box[it]() for it in (int, list[Item], int | None)]"
    asked = "[type(one) is Box[it] for one, it in zip(all, (int, list[Item], int | None))]"
    check_beside_plain([with_library(tmp_path, GENERICS), made, MOVE, asked, CRASH, asked])


def test_classes_stay_apart_whose_metaclass_compares_their_content(tmp_path):
    source = """
class ByContent(type):
    options = ()
    def __hash__(cls): return hash((cls.__name__, cls.options))
    def __eq__(cls, other): return isinstance(other, ByContent) and (cls.__name__, cls.options) == (other.__name__, other.options)
def function(*options): return ByContent("f", (), {"options": options, "__module__": None})
"""
    made = "f, g = lib.function(), lib.function('real'); both = [f(), g()]"
    asked = "both.append(g()); [type(it).options for it in both], type(both[1]) is g, f == g"
    check_beside_plain([with_library(tmp_path, source), made, MOVE, asked, MOVE, asked, CRASH, asked])
