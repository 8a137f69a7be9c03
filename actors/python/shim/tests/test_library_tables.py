"""Large tables of a library, which it may load at its first use."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

WORDS = """
import threading
def loading(method):
    def call(self, *args):
        self.load()
        return method(self, *args)
    return call
class Words:
    def __init__(self): self.is_ready, self.lock, self.counts = False, threading.Lock(), {}
    def load(self):
        if not self.is_ready:
            self.counts, self.order = {f"w{it}": 1 for it in range(SIZE)}, []
            self.is_ready = True
    @loading
    def teach(self, word):
        self.counts[word.lower()] = 7
        self.order.append(len(word))
    def read(self, text):
        for word in text.split(): self.teach(word)
    @loading
    def count(self, word): return self.counts.get(word), len(self.counts), self.order
_words = Words()
teach, read, count = _words.teach, _words.read, _words.count
"""


@pytest.mark.parametrize(
    ("size", "start", "edit"),
    [
        (60_000, "pass", "lib.teach('New')"),
        (300, "lib.count('a')", "lib.read('New w1')"),
        pytest.param(300, "pass", "lib.read('New w1')", marks=pytest.mark.heavy),
        pytest.param(60_000, "lib.count('a')", "lib.teach('W1')", marks=pytest.mark.heavy),
    ],
)
def test_an_edit_is_not_overwritten_when_the_next_process_would_load_the_table(tmp_path, size, start, edit):
    importing, asking = with_library(tmp_path, WORDS.replace("SIZE", str(size))), "lib.count('new'), lib.count('w1')"
    check_beside_plain([importing, start, edit, CRASH, asking, "lib.teach('W2')", MOVE, "lib.count('w2')"])


def test_a_table_that_cells_only_read_is_not_sent(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, WORDS.replace("SIZE", "60000")), "lib.count('a')", "seen = []; seen.append(lib.count('b')[0])")
        session.move()
        assert session.run("lib._words.is_ready, len(lib._words.counts)") == "(False, 0)"


LONG = """
PHRASES, _starts, _known = {}, set(range(60_000)), dict.fromkeys(range(60_000))
def add_phrase(text):
    PHRASES[text] = 1
    _index(text)
def _index(text): _starts.add(text[:1])
def look_up(key):
    if key not in _known: _known[key] = key * 2
    return _known[key]
"""


def test_a_library_is_pinned_if_a_change_reaches_into_a_table_that_is_too_long(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LONG), "lib.look_up('a')")
        assert session.pinned() == []
        session.run("lib.add_phrase('ab')")
        assert session.pinned() == ["lib.*"]
        assert "lib._starts is too large" in session.notices[0]


def test_a_library_is_pinned_if_the_edited_object_has_changed_its_class_to_load(tmp_path):
    source = """
class Units:
    def __init__(self): self.table = dict.fromkeys(range(200))
    def define(self, text): self.table[text.strip()] = 1
class Lazy:
    def __getattr__(self, name):
        self.__class__ = Units
        self.__init__()
        return getattr(self, name)
_units = Lazy()
def units(): return _units
"""
    with moving() as session:
        session.run(with_library(tmp_path, source), "len(lib.units().table)")
        assert session.pinned() == []
        session.run("lib.units().define('mile ')")
        assert session.pinned() == ["lib.*"]


def test_a_flag_stays_behind_that_is_cleared_when_compiled_code_has_built_its_index(tmp_path):
    source = """
import xxhash
class Search:
    def __init__(self): self.index, self.is_dirty = xxhash.xxh32(), True
    def build(self):
        if self.is_dirty: self.index.update(b"words")
        self.is_dirty = False
_search = Search()
def find(): _search.build(); return _search.index.hexdigest()
"""
    check_beside_plain([with_library(tmp_path, source), "lib.find()", MOVE, "lib.find()"])


def test_an_object_puts_itself_into_a_long_table_of_another_module(tmp_path):
    importing = with_library(tmp_path, "")
    (package := tmp_path / "site-packages/units").mkdir()
    (package / "__init__.py").write_text("from units.unit import Unit")
    (package / "tables.py").write_text("class System: factors = {}")
    (package / "unit.py").write_text("""
from units import tables
class Unit:
    def scale(self, factor): tables.System.factors[self] = factor
    def factor(self): return tables.System.factors.get(self)
for _ in range(200): Unit().scale(1)
""")
    check_beside_plain([importing, "import units", "mile = units.Unit(); mile.scale(1609)", CRASH, "mile.factor()"])


def test_a_library_is_pinned_if_a_call_fills_a_table_beyond_what_is_compared(tmp_path):
    source = """
class Model:
    def __init__(self): self.counts = {}
    def load(self): self.counts.update(dict.fromkeys(range(60_000)))
_model = Model()
COUNTS, load = _model.counts, _model.load
"""
    with moving() as session:
        session.run(with_library(tmp_path, source), "lib.load()")
        assert session.pinned() == ["lib.*"]


def test_a_cache_travels_with_the_switch_that_has_made_it(tmp_path):
    source = """
class Parser:
    cache = None
    def plain(text): return len(text)
    def remembering(text): return Parser.cache.setdefault(text, len(text))
    parse = plain
def speed_up(): Parser.cache, Parser.parse = {}, Parser.remembering
"""
    check_beside_plain([with_library(tmp_path, source), "lib.speed_up()", MOVE, "lib.Parser.parse('a')", CRASH, "lib.Parser.parse('b')"])


LAZY = """
class Lexicon(dict):
    def _fill(self): dict.__len__(self) or dict.update(self, dict.fromkeys(map(str, range(1000)), 1)); return super()
    def __getitem__(self, word): return self._fill().__getitem__(word)
    def __setitem__(self, word, value): self._fill().__setitem__(word, value)
    def __len__(self): return self._fill().__len__()
mood = Lexicon()
class Text:
    @property
    def mood(self): return mood["7"]
"""


def test_a_table_that_fills_itself_pins_nothing(tmp_path):
    check_beside_plain([with_library(tmp_path, LAZY), "text = lib.Text()", "text.mood", MOVE, "lib.Text().mood"])


@pytest.mark.parametrize("start", ["lib.Text().mood", pytest.param("pass", marks=pytest.mark.heavy)])
def test_an_edit_of_a_table_that_fills_itself_pins_its_library(tmp_path, start):
    with moving() as session:
        session.run(with_library(tmp_path, LAZY), start, "lib.mood['new'] = 2")
        assert session.pinned() == ["lib.*"]


RECORDS = """
class Rule:
    limit = 3
ANY = Rule()
class Store:
    def __init__(self): self._values, self._names, self._rules = {}, {}, {}
    def setdefault(self, name, value, rule):
        if name not in self._values:
            self._rules[name] = rule
            self[name] = Weight()
            self[name] = value
        return self._values[name], self._rules[name].limit
    def __setitem__(self, name, value):
        self._rules.setdefault(name, None)
        self._values[name] = value
        self._names[value] = name
_store = Store()
class Weight: pass
class Guide:
    def step(self): return _store.setdefault(type(self).__name__ + ".loc", vars(self).setdefault("weight", Weight()), ANY)[1]
"""


def test_the_entries_of_one_key_in_neighbouring_tables_travel_together(tmp_path):
    check_beside_plain([with_library(tmp_path, RECORDS), "guide = lib.Guide(); guide.step()", CRASH, "guide.step()", MOVE, "guide.step()"])


CURRENT = """
class Manager:
    current, everything = None, TABLE
    @classmethod
    def choose(cls, name):
        if not cls.current:
            cls.current = Link(name)
        return cls.current
class Link:
    def __init__(self, name):
        self.name, self.sent = name, []
        Manager.current = self
        ENTER
def connect(name): Manager.choose(name)
def send(it): Manager.current.sent.append(it)
def status(): return Manager.current.name, Manager.current.sent, len(Manager.everything)
"""


@pytest.mark.heavy
@pytest.mark.parametrize(("table", "enter"), [("{}", "Manager.everything[name] = self"), ("[]", "Manager.everything.append(self)")])
def test_the_current_entry_of_a_registry_travels_with_it(tmp_path, table, enter):
    start = with_library(tmp_path, CURRENT.replace("TABLE", table).replace("ENTER", enter))
    check_beside_plain([start, "lib.connect('a')", MOVE, "lib.send(1)", MOVE, "lib.send(2)", CRASH, "lib.status()"])


def test_the_garbage_collector_does_not_see_the_census(tmp_path):
    source = "class Entry:\n    def __init__(self): self.parts = []\nENTRIES = {str(n): Entry() for n in range(500)}"
    holders = "sum(type(it) is dict and it.keys() == lib.ENTRIES.keys() for it in gc.get_referrers(lib.ENTRIES['7']))"
    edit = "lib.ENTRIES['7'].parts.append(1); gc.collect();"
    check_beside_plain([with_library(tmp_path, source), "import gc", f"print({holders})", edit, MOVE, "print(lib.ENTRIES['7'].parts)"])
