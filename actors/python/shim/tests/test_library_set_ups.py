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
