"""A library's function empties a cache only in the process in which it runs."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

FUNCTION = """
import functools
_unit = "m"
def set_unit(unit):
    global _unit
    _unit = unit
    label.cache_clear()
@functools.lru_cache
def label(it): return f"{it} {_unit}"
"""
TABLE = """
_units, _labels = {}, {}
def set_unit(unit):
    _units["length"] = unit
    _forget()
def _forget(): _labels.clear()
def label(it):
    if it not in _labels:
        _labels[it] = f"{it} {_units.get('length')}"
    return _labels[it]
"""
GENERIC = """
import functools
@functools.singledispatch
def label(it): return "none"
def set_unit(unit): label.register(int, lambda it: unit)
"""
METHOD = """
import functools
class Registry:
    def __init__(self):
        self._units = {}
        self.label = functools.lru_cache(self._label)
    def _label(self, it): return self._units.get("length")
    def set_unit(self, unit):
        self._units["length"] = unit
        self.label.cache_clear()
usual = Registry()
set_unit = usual.set_unit
def label(it): return usual.label(it)
"""
REBOUND = """
class Style:
    def __init__(self): self.unit, self._cache = "m", {}
    def set_unit(self, unit):
        self.unit = unit
        self._cache = {}
    def label(self, it):
        if it not in self._cache:
            self._cache[it] = f"{it} {self.unit}"
        return self._cache[it]
style = Style()
set_unit, label = style.set_unit, style.label
"""
LAZY = """
_unit, _format = "m", None
def set_unit(unit):
    global _unit, _format
    _unit = unit
    _format = None
def label(it):
    global _format
    if _format is None:
        _format = ("{} " + _unit).format
    return _format(it)
"""
PROPERTY = """
import functools
class Style:
    unit = "m"
    @functools.cached_property
    def suffix(self): return " " + self.unit
    def set_unit(self, unit):
        self.unit = unit
        self.__dict__.pop("suffix", None)
style = Style()
set_unit = style.set_unit
def label(it): return f"{it}{style.suffix}"
"""
READER = """
import functools, os
@functools.lru_cache
def read(name): return os.environ.get(name)
def clear_caches(): read.cache_clear()
class Client:
    def __init__(self): self.key = os.environ.get("KEY")
_client = None
def client():
    global _client
    if _client is None:
        _client = Client()
    return _client
def reset():
    global _client
    _client = None
@functools.cache
def start(): print("starts")
"""
OTHERS = [pytest.param(it, marks=pytest.mark.heavy) for it in "TABLE GENERIC METHOD REBOUND LAZY PROPERTY".split()]


@pytest.mark.parametrize("source", ["FUNCTION", *OTHERS])
def test_a_process_forgets_what_it_has_cached_under_an_older_option(tmp_path, source):
    asking = "lib.label(1)"
    steps = [asking, MOVE, "lib.set_unit('km')", MOVE, asking, MOVE, asking, MOVE, "lib.set_unit('ft')", MOVE, asking, CRASH, asking]
    check_beside_plain([with_library(tmp_path, globals()[source]), *steps])


@pytest.mark.heavy
@pytest.mark.parametrize(
    "clearing, asking",
    [("lib.read.cache_clear()", "lib.read('KEY')"), ("lib.clear_caches()", "lib.read('KEY')"), ("lib.reset()", "lib.client().key")],
)
def test_a_cache_that_a_cell_empties_is_empty_in_an_earlier_process_too(tmp_path, clearing, asking):
    rounds = [it for key in "ab" for it in (MOVE, f"import os; os.environ['KEY'] = {key!r}; {clearing}", MOVE, asking)]
    check_beside_plain([with_library(tmp_path, READER), asking, *rounds, CRASH, asking])


def test_a_cache_stays_filled_unless_a_cell_empties_it(tmp_path):
    importing = with_library(tmp_path, READER) + "; import os"
    with moving() as session:
        session.run(importing, "lib.clear_caches(); lib.read('KEY'); lib.start()")
        session.move()
        session.run("os.environ['KEY'] = 'a'; lib.start()")
        session.move()
        assert session.run("lib.start(); print(lib.read('KEY'))") == "None"


def test_a_setter_is_not_repeated_on_what_is_no_cache(tmp_path):
    source = """
level, colour, handlers, _names, _cache = 0, True, ["usual"], {"usual": 1}, {}
def configure(new):
    global level, colour, _cache
    level = new
    colour = False
    handlers.clear()
    _names.clear()
    _names.update(usual=1)
    _cache = None
def name(it): return _names.setdefault(it, 2)
def set_level(new):
    global level
    level = new
"""
    asking = "lib.level, lib.colour, lib.handlers[:], lib.name('usual'), lib._cache"
    check_beside_plain([with_library(tmp_path, source), asking, MOVE, "lib.set_level(2)", MOVE, asking, CRASH, asking])
