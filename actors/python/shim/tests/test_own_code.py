"""A setting travels wherever the user's code makes it: in a function, a module beside the notebook, or a script."""

import sys
from importlib.util import module_from_spec, spec_from_file_location
from textwrap import indent

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

from nbos_kernel.internal.settings.own_code import OwnCode

IMPORTS = """\
import collections.abc, gettext, logging, multiprocessing as mp, os, reprlib, ssl, wave as sound, zoneinfo
import xml.etree.ElementTree as ET
from fractions import Fraction as F
"""
SETTINGS = {
    "logging.getLogger('app').setLevel(5)": "logging.getLogger('app').level",
    "ssl._create_default_https_context = ssl._create_unverified_context": "ssl._create_default_https_context.__name__",
    "sound.WAVE_FORMAT_PCM = 7": "sound.WAVE_FORMAT_PCM",
    "F.near = F.limit_denominator": "F(31, 10).near(2)",
    "os.putenv('A', 'a')": "os.popen('echo $A').read()",
    "zoneinfo.reset_tzpath(['/zones'])": "zoneinfo.TZPATH",
    "mp.set_forkserver_preload(['json'])": "__import__('multiprocessing.forkserver').forkserver._forkserver._preload_modules",
    "gettext.textdomain('app')": "gettext.textdomain()",
    "reprlib.aRepr.maxlist = 2": "reprlib.repr([1] * 9)",
    "ET.register_namespace('q', 'urn:q')": "ET.tostring(ET.Element('{urn:q}a'))",
    "collections.abc.Sequence.register(F)": "issubclass(F, collections.abc.Sequence)",
}
ASKING = f"{IMPORTS}print({', '.join(SETTINGS.values())})"
BODY = "\n".join(SETTINGS) + "\n"
FUNCTION = "def setup():\n" + indent(BODY, "    ")
CLASS = "class Job:\n  def __init__(self): self.prepare()\n  def prepare(self):\n" + indent(BODY, "    ")


def file(text):
    return f"import pathlib; pathlib.Path('utils.py').write_text({text!r});"


WAYS = {
    "function": [IMPORTS, FUNCTION, "setup()"],
    "function_with_imports": ["def setup():\n" + indent(IMPORTS + BODY, "    "), "setup()"],
    "one_statement": ["if True:\n" + indent(IMPORTS + BODY, "    ")],
    "module_function": [file(IMPORTS + FUNCTION), "import utils", MOVE, "utils.setup()"],
    "method": [file(IMPORTS + CLASS), "from utils import Job\njob = Job()"],
    "import": [file(IMPORTS + BODY), "import utils"],
    "reload": [file(""), "import importlib, utils", file(IMPORTS + BODY), "importlib.reload(utils);"],
    "script": [file(IMPORTS + FUNCTION + "if __name__ == '__main__': setup()"), "%run utils.py"],
    "runpy": [file(IMPORTS + BODY), "import runpy; runpy.run_path('utils.py');"],
    "exec": [f"exec({IMPORTS + BODY!r}, {{}})"],
    "autoreload": [file(""), "%load_ext autoreload\n%autoreload 2", "import utils", file(IMPORTS + BODY), "1"],
    "autoreload_now": [file(""), "%load_ext autoreload", "import utils", file(IMPORTS + BODY), "%autoreload"],
}
# Each pair has the line of a module that keeps `setup`, and the cell that calls it without its name.
HOLDERS = {
    "table": ("STEPS = {'first': [setup]}", "u.STEPS['first'][0]()"),
    "cache": ("once = functools.cache(setup)", "u.once()"),
    "partial": ("bound = functools.partial(setup)", "u.bound()"),
    "closure": ("timed = (lambda f: lambda: f())(setup)", "u.timed()"),
    "default": ("def run(step=setup): step()", "u.run()"),
    "property": ("class A: ready = property(lambda it: setup())", "u.A().ready"),
    "cached_property": ("class A: ready = functools.cached_property(lambda it: setup())", "u.A().ready"),
    "attribute": ("class A:\n  def run(self): self.hooks[0]()\na = A(); a.hooks = [setup]", "u.a.run()"),
    "special_method": ("class A:\n  def __getitem__(self, key): setup()", "u.A()[0]"),
    "dataclass": ("@dataclasses.dataclass\nclass A:\n  def __post_init__(self): setup()", "u.A();"),
    "text": ("", "getattr(u, 'setup')()"),
}


@pytest.mark.parametrize("way", WAYS)
def test_settings_survive_a_crash_and_a_move(way):
    check_beside_plain([*WAYS[way], CRASH, ASKING, MOVE, ASKING])


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_function_is_found_in_its_holder(holder, tmp_path, monkeypatch):
    keeping, calling = HOLDERS[holder]
    (path := tmp_path / "u.py").write_text(f"import dataclasses, functools\ndef setup(): pass\n{keeping}")
    monkeypatch.setitem(sys.modules, "u", module := module_from_spec(spec_from_file_location("u", path)))
    module.__loader__.exec_module(module)
    names = {"u": module}
    assert module.setup.__code__ in [it.code for it in OwnCode(names).add(compile(calling, "", "exec"), names)]
    assert len(OwnCode(names).add(compile("u.__name__", "", "exec"), names)) == 1


@pytest.mark.heavy
@pytest.mark.parametrize("holder", HOLDERS)
def test_settings_of_a_held_function_survive_a_crash(holder):
    keeping, calling = HOLDERS[holder]
    source = f"import dataclasses, functools\n{IMPORTS}{FUNCTION}{keeping}"
    check_beside_plain([file(source), "import utils as u", calling, CRASH, ASKING])


HANDLER = "class Handler(html.parser.HTMLParser):\n  def handle_data(self, data): setup()"
TARGET = "class Target:\n  def write(self, text): setup()"
# Each has the user's code, the cell that gives it to a library, and the cell in which only the library calls it.
CALLED_BY_LIBRARIES = {
    "override": ("import html.parser\n" + HANDLER, "", "Handler().feed('a')"),
    "object_inside": (TARGET, "handler = logging.StreamHandler(Target())", "handler.emit(logging.makeLogRecord({}))"),
    "function_inside": ("import sched", "plan = sched.scheduler(); plan.enterabs(0, 0, setup);", "plan.run()"),
}


@pytest.mark.parametrize("home", ["file", pytest.param("cell", marks=pytest.mark.heavy)])
@pytest.mark.parametrize("way", CALLED_BY_LIBRARIES)
def test_settings_of_code_that_only_a_library_calls_survive_a_crash(way, home):
    source, giving, calling = CALLED_BY_LIBRARIES[way]
    source = IMPORTS + FUNCTION + source
    defining = [source] if home == "cell" else [file(source), "from utils import *"]
    check_beside_plain([*defining, giving or "pass", MOVE, calling, CRASH, ASKING])


def test_code_that_only_a_library_calls_may_import_what_it_changes():
    source = "def setup():\n  import wave, netrc, poplib\n  wave.WAVE_FORMAT_PCM = 7; netrc.more = float; poplib.POP3.encoding = 'a'\n"
    asking = "import wave, netrc, poplib; wave.WAVE_FORMAT_PCM, netrc.more, poplib.POP3.encoding"
    check_beside_plain([file(source + TARGET), "import utils", "print(file=utils.Target())", CRASH, asking])


def test_a_method_that_has_not_run_sets_nothing():
    with moving() as session:
        for cell in (file(IMPORTS + FUNCTION + TARGET), "import utils; target = utils.Target()", "print(target)"):
            session.run(cell)
        assert [it for it in session.manifest.groups if it.startswith(("@place:patch:", "@place:table:", "@place:state:"))] == []
        assert session.notices == []


def test_a_patch_before_an_import_in_the_same_cell_is_kept():
    cell = "import wave, shutil\nwave.WAVE_FORMAT_PCM = 7\nshutil.register_archive_format('z', print)\nimport utils"
    asking = "print(wave.WAVE_FORMAT_PCM, wave.more, shutil.get_archive_formats())"
    check_beside_plain([file("import wave, sched\nwave.more = 1"), cell, CRASH, asking])


def test_a_module_that_sets_only_its_own_things_patches_no_library():
    source = "import json, sched\nclass A: n = 0\nA.n = 1\nimport wave\ndef step(): A.n += 1; return json.dumps(A.n)"
    with moving() as session:
        session.run(file(source))
        session.run("import utils\nutils.A.m = utils.step()\nutils.k = 3")
        session.run("utils.A.m = utils.step()")
        assert [it for it in session.manifest.groups if it.startswith(("@place:patch:", "@place:table:", "@place:state:"))] == []


def test_a_failing_file_keeps_its_earlier_settings_and_leaves_no_profiler():
    failing = "try:\n    import utils\nexcept KeyboardInterrupt as error:\n    print(len(traceback.extract_tb(error.__traceback__)))"
    source = "import wave\nwave.more = 1\nraise KeyboardInterrupt"
    asking = "import wave; print(wave.more, sys.getprofile())"
    check_beside_plain([file(source), "import sys, traceback", failing, asking, CRASH, asking])


PACKAGE = """\
import abc, dataclasses, enum, functools, logging, re, numpy as np
log, word, table, weights = logging.getLogger(__name__), re.compile('a'), {'a': [0]}, np.zeros(2)
class Colour(enum.Enum): RED = 1
class Base(abc.ABC): pass
class Other: pass
@dataclasses.dataclass
class Config(Other):
    size: int = 1
    made = []
    @property
    def twice(self): return 2
config = Config()
def counter():
    n = 0
    def step(by=0):
        nonlocal n
        n += by
        return n
    return step
step = counter()
def f(a=[0], *, b=0): return a, b
@functools.lru_cache
def cached(x): return x
def show():
    print(table, weights, config, Config.made, config.twice, step(), f(), vars(f), f.__doc__, f.__annotations__, Config.__doc__)
    print(cached.cache_info().currsize, issubclass(int, Base), Config.__mro__, getattr(Colour.RED, 'x', 0), config.size is Config.made)
"""
CHANGES = [
    "u.table['a'][0] += 1",
    "u.weights[1] += 1",
    "u.config.size = 2",
    "u.Config.made.append(1)",
    "u.Config.twice = property(lambda it: 3)",
    "u.step(1);",
    "u.f()[0].append(1)",
    "u.f.__kwdefaults__['b'] = 1",
    "u.f.mark = 1",
    "u.f.__doc__ = 'f'",
    "u.f.__annotations__['a'] = int",
    "u.f.__code__ = (lambda a, *, b: (b, a)).__code__",
    "u.Config.__doc__ = 'c'",
    "u.Other.__qualname__ = 'Renamed'",
    "u.cached(1);",
    "u.Base.register(int);",
    "u.Colour.RED.x = 1",
    "c = u.config = u.Config(u.Config.made)",
]


def test_each_change_of_a_sealed_module_survives_a_crash():
    steps = [step for it in CHANGES for step in (it, CRASH, "u.show()")]
    check_beside_plain([file(PACKAGE), "import utils as u", *steps])


def test_a_module_patches_a_library_by_names_in_texts():
    source = "import collections.abc\nfor name in ('Iterable', 'Set'): setattr(collections, name, getattr(collections.abc, name))"
    check_beside_plain([file(source), "import utils", CRASH, "import collections; print(collections.Iterable, collections.Set)"])


@pytest.mark.parametrize("count, hashed", [(3, "self.n % WIDTH"), (3000, "short(self.n)"), (3, "hash(json.dumps(self.n))")])
def test_keys_in_a_module_may_hash_by_its_other_names(count, hashed):
    source = f"""import json, numpy
WIDTH, ONES = 900, numpy.ones((300, 300))
def short(n): return n % WIDTH
class Key:
    def __init__(self, n): self.n = n
    def __hash__(self): return {hashed}
TABLE = {{Key(n): [n] for n in range({count})}}
"""
    show = "print(len(keys.TABLE), all(keys.TABLE[it] == [it.n] for it in keys.TABLE), keys.ONES.shape, keys.ONES.sum())"
    alias = "table = keys.TABLE"
    check_beside_plain([f"open('keys.py', 'w').write({source!r}); import keys", CRASH, show, alias, CRASH, show, "table is keys.TABLE"])
