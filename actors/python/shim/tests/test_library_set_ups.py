"""A library's call that patches other libraries, or registers its code with them."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

LIBRARY = """
import builtins, fractions, functools, html.entities, socket, string
def double(self): return 2 * self
def install(mark="!", log=None):
    import wave
    old, table = string.capwords, html.entities.codepoint2name
    @functools.wraps(old)
    def capwords(text):
        log is None or log.append(text)
        return old(text) + mark + str(table is html.entities.codepoint2name)
    string._plain_capwords, string.capwords = old, capwords
    fractions.Fraction.twice, fractions.Fraction._patched, wave.Wave_read.double = property(double), True, double
    builtins.double = double
def uninstall():
    string.capwords = string._plain_capwords
    del string._plain_capwords, fractions.Fraction.twice
class Installer:
    def run(self): return install()
def connect():
    line = socket.socket()
    string.capwords, string.double = lambda text: line.fileno(), double
def load(): import plugin
_readers, _bindings, _loaded_languages = {}, {}, set()
WORDS = {at: {} for at in range(3000)}
class Tensor:
    def size(self): return 1
def _add(name, it):
    for table in [_readers]: table[name] = it
def enable():
    _add("two", double); _add(int, Tensor())
    old = Tensor.size
    Tensor.__pos__, Tensor.T, Tensor.size = lambda _: 7, property(lambda _: 8), functools.wraps(old)(lambda it: old(it) + 1)
def _bind(scope, name, value): _bindings.setdefault((scope, "all"), {})[name] = int(value)
def parse(text): return [_bind(*it.split()) for it in text.splitlines()]
def _load(language):
    if language in _loaded_languages: return
    for at, it in WORDS.items(): it[language] = at
    _loaded_languages.add(language)
def word(language): return _load(language) or WORDS[9].get(language)
"""
ASKING = "import fractions, string, wave; string.capwords('a'), fractions.Fraction(1).twice, wave.Wave_read.double(2), double(3)"
CALLS = ["lib.Installer().run()", "def start():\n  from lib import install\n  install('?')\nstart()", "for it in 'a': lib.install(it)"]


@pytest.mark.parametrize("call", ["lib.install()", *(pytest.param(it, marks=pytest.mark.heavy) for it in CALLS)])
def test_patches_are_safe_at_the_reply_and_can_be_taken_back(tmp_path, call):
    left = "string.capwords('a'), hasattr(fractions.Fraction, 'twice'), fractions.Fraction._patched"
    check_beside_plain([with_library(tmp_path, LIBRARY), call, CRASH, ASKING, MOVE, ASKING, "lib.uninstall()", MOVE, left, CRASH, left])


@pytest.mark.heavy
def test_a_patch_keeps_its_variable_and_can_be_patched_again(tmp_path):
    again = "lib.install('?')", CRASH, ASKING, "string.capwords = lambda it, old=string.capwords: old(it * 2)", CRASH, ASKING, "log"
    check_beside_plain([with_library(tmp_path, LIBRARY), "log = []; lib.install(log=log)", MOVE, ASKING, CRASH, "log", *again])


@pytest.mark.heavy
def test_a_patch_by_an_import_is_not_made_twice(tmp_path):
    start = with_library(tmp_path, LIBRARY + "def wrap(old): return lambda text: old(text) + '!'")
    (tmp_path / "site-packages/plugin.py").write_text("import lib, string; string.capwords = lib.wrap(string.capwords)")
    check_beside_plain([start, "lib.load()", CRASH, "lib.load(); lib.string.capwords('a')"])


def test_patches_of_which_one_cannot_travel_all_stay_with_a_notice(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "lib.connect()")
        assert session.pinned() == ["lib.*"] and "string.capwords" in session.notices[0]
        session.crash()
        assert session.run("import string; string.capwords('a'), hasattr(string, 'double')") == "('A', False)"


def test_a_patch_of_a_library_costs_no_lease(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "lib.install()")
        session.move()
        session.here.send({"t": "touches", "id": 1, "code": "print(1)", "of": []})
        assert session.here.frame()[0]["gpu"]["why"] is None


def test_handlers_methods_and_bindings_travel_but_no_list_of_loaded_data(tmp_path):
    asking = "lib._readers['two'](1), (it := lib._readers[int]).T, +it, it.size(), lib._bindings, lib.word('es')"
    cells = "lib.enable()", "lib.parse('a b 1')", "lib.word('es')"
    check_beside_plain([with_library(tmp_path, LIBRARY), *cells, CRASH, asking, MOVE, asking])


DEEP = """
import copyreg, importlib.machinery, os, socket, sys
from IPython.core.formatters import PlainTextFormatter
from IPython.core.magic import Magics, line_magic, magics_class
class Screen:
    def __init__(self, width): self.width, self.process = width, str(os.getpid())
_screens, _spare = {}, {}
def _use(kind): _screens["main"] = Screen(len(kind))
def screen():
    if _screens.get("main") is None: _screens["main"] = Screen(0)
    return _screens["main"]
def spare():
    if "spare" not in _spare: _spare["spare"] = Screen(0)
    return _spare["spare"]
def start(kind): _use(kind); spare()
class Single(type):
    _all = {}
    def __call__(cls):
        if cls not in cls._all: cls._all[cls] = super().__call__()
        return cls._all[cls]
class App(metaclass=Single):
    def __init__(self): self.front = None
    def attach(self, it): self.front = it
class begin:
    def __init__(self): App().attach(Screen(7))
class Desk:
    def __init__(self): self.put(Screen(0))
    def put(self, it): self._top = it
_desk = None
def desk():
    global _desk
    if _desk is None: _desk = Desk()
    return _desk
def open_desk(): desk()
def pose(count=0):
    sys.modules["other_name"] = sys.modules[__name__]
    copyreg.pickle(Screen, lambda it: (int, (it.width,)))
    for it in range(count): sys.modules[f"name{it}"] = sys.modules[__name__]
@magics_class
class Own(Magics):
    @line_magic
    def size(self, line): return screen().width if not line else _use(line)
    @line_magic
    def dial(self, line):
        global LINE
        LINE = line and socket.socket()
LINE = None
def load_ipython_extension(shell): shell.register_magics(Own)
def frame(mark):
    class Framed(PlainTextFormatter):
        def __call__(self, it): return f"{mark}{it}"
    get_ipython().display_formatter.formatters["text/plain"] = Framed()
class Hook(importlib.machinery.SourceFileLoader):
    @classmethod
    def find_spec(cls, name, *_):
        if name == "wave":
            spec = importlib.machinery.PathFinder.find_spec(name)
            spec.loader = cls(name, spec.origin)
            return spec
    def exec_module(self, module):
        super().exec_module(module)
        old = module.Wave_read.close
        module.Wave_read.close = lambda it: old(it)
def watch(): sys.meta_path.insert(0, Hook)
"""
EFFECTS = {
    "an object in a private table": ("lib.start('wide')", "lib.screen().width, lib.spare().process == str(lib.os.getpid())"),
    "a part of a single object": ("lib.begin();", "lib.App().front.width"),
    "not a part that the constructor sets": ("lib.open_desk()", "lib.desk()._top.process == str(lib.os.getpid())"),
    "entries of known tables": ("lib.pose()", "import copy, other_name; other_name is lib, copy.copy(lib.Screen(3))"),
    "a magic": ("del lib\n%load_ext lib\n%size wide", "%size"),
    "a formatter": ("lib.frame('>')", "1 + 1"),
}


@pytest.mark.parametrize("call, asking", EFFECTS.values(), ids=list(EFFECTS))
def test_an_effect_deep_inside_the_call_travels(tmp_path, call, asking):
    check_beside_plain([with_library(tmp_path, DEEP), call, CRASH, asking, MOVE, asking])


@pytest.mark.heavy
def test_a_formatter_keeps_its_variable_and_can_be_put_back(tmp_path):
    keeping = "table = get_ipython().display_formatter.formatters; old = table['text/plain']; marks = []; lib.frame(marks)"
    cells = keeping, MOVE, "marks.append(1)", CRASH, "{2}", "table['text/plain'] = old", MOVE, "{2, 1}", CRASH, "{2, 1}"
    check_beside_plain([with_library(tmp_path, DEEP), *cells])


@pytest.mark.heavy
@pytest.mark.parametrize(
    "cells, why", [(["lib.pose(60)"], "too much"), (["lib.watch()", "import wave"], "patched wave"), (["%dial up"], "LINE")]
)
def test_an_effect_that_stays_is_told_also_to_a_magic(tmp_path, cells, why):
    with moving() as session:
        session.run(with_library(tmp_path, DEEP), "%load_ext lib", *cells)
        assert session.pinned() == ["lib.*"] and why in session.notices[0]
        session.crash()
        session.run("%size")
        assert "ran without the state of lib" in session.notices[-1]
