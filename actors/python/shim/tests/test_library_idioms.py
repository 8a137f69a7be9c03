"""Common idioms of libraries give the results of a plain kernel."""

from __future__ import annotations

import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

IDS = """
import collections, itertools
class _Counter:
    def __init__(self): self.count = 1
_OBJECT, _plain, _count, _draw, _by_name = _Counter(), 0, itertools.count(5), itertools.count().__next__, collections.defaultdict(int)
_counts, _sums = collections.defaultdict(itertools.count), {}
def of_object():
    new = _OBJECT.count
    _OBJECT.count += 1
    return new
def of_global():
    global _plain
    _plain += 1
    return f"v{_plain}"
def of_table(name):
    _by_name[name] += 1
    return _by_name[name]
def of_sum(name):
    number = _sums.get(name, 0)
    _sums[name] = number + 1
    return number
def _closure():
    last = 0
    def draw():
        nonlocal last
        last += 1
        return last
    return draw
of_closure = _closure()
class Variable:
    _made = 0
    def __init__(self):
        Variable._made += 1
        self.ids = Variable._made, of_object(), of_global(), next(_count), _draw(), of_closure()
        self.ids += of_table("v"), of_sum("v"), next(_counts["v"])
def reset():
    global _plain, _count
    _plain, _count = 0, itertools.count()
class Model: pass
class Agent:
    _ids = collections.defaultdict(itertools.count)
    def __init__(self, model): self.id = next(self._ids[model])
"""


def test_a_library_gives_no_id_twice(tmp_path):
    new = "lib.Variable().ids"
    check_beside_plain([with_library(tmp_path, IDS), new, MOVE, new, MOVE, new, CRASH, new, "lib.reset()", new, MOVE, new, CRASH, new])


def test_ids_that_a_library_counts_for_each_object_go_on_unless_the_objects_are_many(tmp_path):
    start, asking = [with_library(tmp_path, IDS), "class Mine(lib.Agent): pass", "model = lib.Model()"], "Mine(model).id"
    check_beside_plain([*start, asking, MOVE, asking, MOVE, asking, CRASH, asking])
    with moving() as session:
        session.run(*start, "for _ in range(101): Mine(lib.Model())")
        assert session.touches("Mine(model)") == ["lib.*"] and len(session.notices) == 1


def test_a_class_moves_although_the_hook_of_its_base_insists_on_its_content(tmp_path):
    source = """
class Plugin:
    def __init_subclass__(cls, *, name): cls.name, cls.steps = name, cls.run.__code__.co_argcount
"""
    making = "class Mine(lib.Plugin, name='mine'):\n    def run(self, a): return a\nit = Mine()"
    check_beside_plain([with_library(tmp_path, source), making, CRASH, asking := "it.name, it.steps, it.run(3)", MOVE, asking])


def test_copying_fills_no_lazy_slot(tmp_path):
    source = """
class Lazy:
    __slots__ = ("n", "double")
    def __init__(self): self.n = 1
    def __getattr__(self, name):
        if name != "double": raise AttributeError(name)
        self.double = 2 * self.n
        return self.double
"""
    check_beside_plain([with_library(tmp_path, source), "it = lib.Lazy()", MOVE, "it.n = 4", "it.double", CRASH, "it.n = 5; it.double"])


@pytest.mark.parametrize("zone", ["tz.gettz('Europe/Berlin')", "tz.tzstr('CET-1CEST,M3.5.0,M10.5.0/3')"])
def test_a_factory_hands_out_the_copy_of_its_object(zone):
    making = f"from datetime import datetime; from dateutil import tz; before = datetime(2024, 3, 30, 12, tzinfo={zone})"
    asking = f"print(datetime(2024, 3, 31, 12, tzinfo={zone}) - before)"
    check_beside_plain([making, MOVE, asking, "both = [before]", MOVE, asking, CRASH, asking])


def test_state_under_a_key_that_each_process_draws_is_pinned(tmp_path):
    source = """
import contextvars, uuid
_KEY, _now = f"user-{uuid.uuid4()}", contextvars.ContextVar("now", default={})
def set_user(name): _now.set({_KEY: name})
"""
    with moving() as session:
        session.run(with_library(tmp_path, source), "lib.set_user('a')")
        assert session.pinned() == ["lib.*"] and "lib._KEY" in session.notices[0]


BY_ADDRESS = """
class Map:
    def __init__(self, key, value): self._items = {id(key): (key, value)}
    def __getitem__(self, key): return self._items[id(key)][1]
class Rehashing(Map):
    def __getstate__(self): return [list(self._items.values())]
    def __setstate__(self, state): vars(self).update(_items={id(it[0]): it for it in state[0]})
"""


def test_a_table_by_address_moves(tmp_path):
    making = "key, other = [], []; table, mending = lib.Map(key, 3), lib.Rehashing(other, 4)"
    asking = "table[key], mending[other]"
    check_beside_plain([with_library(tmp_path, BY_ADDRESS), making, MOVE, asking, CRASH, asking])


def test_a_table_with_addresses_in_tuples_moves_if_its_hook_mends_it_and_is_pinned_otherwise(tmp_path):
    importing = with_library(tmp_path, BY_ADDRESS + "def id(it, address=id): return object, address(it)")
    check_beside_plain([importing, "key = []; table = lib.Rehashing(key, 3)", MOVE, "table[key]", CRASH, "table[key]"])
    with moving(NBOS_CHECK="on") as session:
        session.run(importing, "key = []; table = lib.Map(key, 3)")
        session.move()
        assert session.pinned() == ["table"]


def test_a_registry_in_a_generic_function_of_an_object_moves(tmp_path):
    source = """
import functools
class Converter:
    def __init__(self): self._convert = functools.singledispatch(lambda it: it)
    def teach(self, cls, hook): self._convert.register(cls, hook)
    def convert(self, it): return self._convert(it)
usual = Converter()
"""
    asking = "lib.usual.convert(1j)"
    check_beside_plain([with_library(tmp_path, source), "lib.usual.teach(complex, lambda it: 'c')", MOVE, asking, CRASH, asking])


@pytest.mark.parametrize("hook", ["str", *(pytest.param(it, marks=pytest.mark.heavy) for it in ("complex.conjugate", "cmath.phase"))])
def test_a_handler_that_the_cell_only_names_moves(tmp_path, hook):
    source = """
import functools
class Converter:
    def __init__(self): self._convert = functools.singledispatch(lambda it: it)
    def teach(self, cls, hook):
        self._convert.register(cls, hook)
        return hook
    def convert(self, it): return self._convert(it)
_usual = Converter()
teach, convert = _usual.teach, _usual.convert
"""
    asking = "lib.convert(1j)"
    check_beside_plain(
        [with_library(tmp_path, source), asking, MOVE, f"import cmath; lib.teach(complex, {hook});", MOVE, asking, CRASH, asking]
    )


LINKED = {
    "tuple": "_levels = ({}, {})\ndef put(key, it): _levels[1][key] = it\ndef get(key): return _levels[1].get(key)",
    "named tuple": """
import collections
_options = collections.namedtuple("Options", "size tags")(1, [])
def put(key, it): _options.tags.append((key, it))
def get(key): return dict(_options.tags).get(key)
""",
    "partial": """
import functools
get = functools.partial(lambda key, **table: table.get(key))
def put(key, it): get.keywords[key] = it
""",
    "bound methods": """
class Registry:
    def __init__(self): self.table = {}
    def put(self, key, it): self.table[key] = it
    def get(self, key): return self.table.get(key)
_registry = Registry()
put, get = _registry.put, _registry.get
del _registry
""",
    "view": """
import types
class Registry:
    def __init__(self, table): self.view, self.put = types.MappingProxyType(table), table.__setitem__
usual = Registry({})
def put(key, it): usual.put(key, it)
def get(key): return usual.view.get(key)
""",
    "generic method": """
import functools
class Writer:
    @functools.singledispatchmethod
    def write(self, it): pass
def put(key, it): Writer.write.register(str, it)
def get(key): return Writer().write(key) and bool
""",
}


@pytest.mark.parametrize("name", [it if it == "tuple" else pytest.param(it, marks=pytest.mark.heavy) for it in LINKED])
def test_a_table_behind_an_object_that_cannot_change_moves(tmp_path, name):
    asking = "lib.get('a') is None"
    check_beside_plain([with_library(tmp_path, LINKED[name]), asking, MOVE, "lib.put('a', lambda *it: 1)", MOVE, asking, CRASH, asking])


# These options look like an import on demand, or like a cache.
DISGUISED = {
    "backend": "import json as _xp\ndef choose(name):\n    global _xp\n    _xp = __import__(name)\ndef ask(): return _xp.__name__",
    "backend of an object": """
import types
_state = types.SimpleNamespace(xp=None)
def choose(name): _state.xp = __import__(name)
def ask(): return getattr(_state.xp, "__name__", None)
""",
    "folder of a cache": """
import pathlib
_cache_dir = pathlib.Path("/a")
def choose(name):
    global _cache_dir
    _cache_dir = pathlib.Path(name)
def ask(): return _cache_dir
""",
    "switch of a cache": """
import types
_cache = types.SimpleNamespace(hits=0, enabled=True)
def choose(name): _cache.enabled = False
def ask():
    _cache.hits += 1
    return _cache.enabled
""",
    "word of a set": "_words = {'pickle', 'the'}\ndef choose(name): _words.discard(name)\ndef ask(): return sorted(_words)",
}


@pytest.mark.parametrize("name", [it if it == "backend" else pytest.param(it, marks=pytest.mark.heavy) for it in DISGUISED])
def test_an_option_that_looks_like_own_work_moves(tmp_path, name):
    asking = "lib.ask()"
    check_beside_plain([with_library(tmp_path, DISGUISED[name]), asking, "lib.choose('pickle')", MOVE, asking, CRASH, asking])


def test_a_registry_in_a_frozen_dataclass_moves(tmp_path):
    source = """
import dataclasses
@dataclasses.dataclass(frozen=True, slots=True)
class Registry:
    functions: dict = dataclasses.field(default_factory=dict)
    def __call__(self, function):
        self.functions[function.__name__] = function
        return function
register = Registry()
"""
    asking = "lib.register.functions['f'] is f"
    check_beside_plain([with_library(tmp_path, source), "@lib.register\ndef f(): pass", MOVE, asking, CRASH, asking])


def test_a_store_that_finds_names_by_their_objects_moves_while_it_is_small(tmp_path):
    source = """
class Weight: pass
_weights, _names = {}, {}
def _keep(name):
    _weights[name] = made = Weight()
    _names[made] = name
def step(count):
    for _ in range(count): _keep(f"w{len(_weights)}")
def clear(): _weights.clear(); _names.clear()
def show(): return [_names[it] for it in _weights.values()], list(_names.values())
"""
    importing, asking = with_library(tmp_path, source), "lib.show()"
    steps = ["lib.step(2)", MOVE, asking, "lib.step(1)", MOVE, asking, "lib.clear()", MOVE, asking, "lib.step(1)", CRASH, asking]
    check_beside_plain([importing, *steps])
    with moving() as session:
        session.run(importing, "lib.step(101)")
        assert session.pinned() == ["lib.*"]


def test_loggers_that_an_import_sets_up_are_no_state_of_the_session(tmp_path):
    importing = with_library(tmp_path, "__path__ = [__file__[:-6]]\nimport lib.part\nlib.part.log.propagate = False")
    (tmp_path / "site-packages/part.py").write_text("import logging; log = logging.getLogger(__name__)")
    with moving() as session:
        session.run(importing)
        session.move()
        assert "@place:logging" not in session.manifest.groups


def test_code_that_has_ended_is_not_taken_for_a_callback(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, "def call(it): return it(0)"), "rows = [[it] for it in range(200_000)]")
        for ended in ("lib.call(lambda at: lib and len(rows[at]))", "[lib.call(str) + str(rows[at]) for at in (1, 2)]"):
            assert "rows" in session.run(ended, "%nbos why")
            assert "rows" not in session.run("lib.call(str)", "%nbos why")


def test_a_variable_stays_the_table_of_a_known_library():
    made = "import html, http.client, urllib.parse; from html.entities import html5 as names; names['me;'] = 'I'"
    schemes = "from urllib.parse import uses_params as schemes; texts = http.client.responses"
    changed = "names['you;'] = 'U'; del names['amp;']; texts[299] = ['fine']; schemes.append('own')"
    asked = "html.unescape('&me;&you;&amp;'), http.client.responses.get(299), urllib.parse.urlparse('own://a/b;c').params"
    same = "names is html.entities.html5, texts is http.client.responses, len(schemes)"
    more = "texts[299].append(1); del names"
    check_beside_plain([made, schemes, CRASH, asked, changed, asked, CRASH, asked, same, MOVE, asked, same, more, CRASH, asked])


@pytest.mark.heavy
def test_a_new_figure_does_not_cost_a_look_at_earlier_ones():
    with moving() as session:
        session.run("import matplotlib.pyplot as plt; grid = plt.subplots(3, 3)")
        for _ in range(3):
            assert "may share" not in session.run("plt.plot([1, 2])", "%nbos why")


@pytest.mark.parametrize("plot", ["plt.imshow([[1]], 'own')", "plt.bar(['a'], [1])", "plt.plot(days, [1, 2])", "pd.Series(1, days).plot()"])
def test_registries_of_matplotlib_do_not_join_figures(plot):
    with moving() as session:
        session.run("import matplotlib as mpl, matplotlib.pyplot as plt, pandas as pd; days = pd.date_range('2020', periods=2)")
        session.run("mpl.colormaps.register(mpl.colors.ListedColormap([[0, 0, 0], [1, 1, 1]], 'own'))")
        session.run(*(f"{name} = {plot.replace('days', 'list(days)')}" for name in "ab"))
        assert [session.manifest.groups[name][1]["names"] for name in "ab"] == [["a"], ["b"]]
        assert "unchanged  a (a hook" not in session.run("len(days)", "%nbos why")


def test_colour_maps_share_their_tables_after_a_move():
    own = "tones = [[0, 0, 0], [1, 1, 1]]; mpl.colormaps.register(mpl.colors.ListedColormap(tones, 'own'))"
    made = [f"{name} = [mpl.colormaps[it] for it in ('viridis', 'own')]" for name in "ab"]
    asked = "a[0].colors is b[0].colors is mpl.colormaps['viridis'].colors, a[1].colors is b[1].colors is tones"
    check_beside_plain(["import matplotlib as mpl", own, *made, MOVE, asked, CRASH, asked])


def test_a_variable_keeps_more_entries_than_a_librarys_table_can_take_along():
    with moving() as session:
        session.run("from http.client import responses", "responses.update(dict.fromkeys(range(1000, 4000), 'x'))")
        assert session.pinned() == ["http.client.*"]
        session.crash()
        assert session.run("responses[200], responses[3999]") == "('OK', 'x')"


def test_no_module_is_asked_for_a_function_that_exec_has_made(tmp_path):
    source = "def __getattr__(name):\n    if name == 'made': open('asked', 'w').close()\n    raise AttributeError(name)"
    made = "import os; names = {}; exec('def made(): return 7', names)"
    check_beside_plain([with_library(tmp_path, source), made, "os.path.exists('asked')", MOVE, "names['made']()"])


@pytest.mark.parametrize("pattern", [r"r'(\d)(\d)?'", r"r'\b|\d+'", r"r'(?<= )\d*?'"])
def test_the_matches_of_a_search_load_in_any_order(pattern):
    made = f"import re; found = list(re.compile({pattern}).finditer(' '.join(map(str, range(9000))), 3)); found[99:] = found[:98:-1]"
    check_beside_plain([made, CRASH, "hash(tuple((it.regs, it.pos, it.endpos, it.lastindex or 0) for it in found)), found[500]"])


@pytest.mark.skipif(sys.version_info >= (3, 12), reason="later versions give up the pickles of itertools")
def test_a_tee_with_a_long_lead_moves_unless_its_source_stays():
    made = "from itertools import islice, tee; a, b = tee({}); sum(islice(a, 50_000))"
    check_beside_plain([made.format("range(10**6)"), CRASH, "next(a), next(b)"])
    with moving() as session:
        session.run(made.format("n for n in range(10**6)"))
        assert session.pinned() == ["a", "b"]


def test_a_module_that_prepares_hundreds_of_objects_does_so_in_each_process(tmp_path):
    """The mappers of SQLAlchemy and the grammars of pyparsing are prepared like this. Only `name` looks like an option."""
    source = """
class Rule:
    def __init__(self): self.name, self._matcher, self._text = "raw", None, None
    def prepare(self):
        self.name += ", prepared"
        return self.matcher(), self.text()
    def matcher(self):
        if self._matcher is None: self._matcher = [len(self.name)]
        return self._matcher
    def text(self):
        if self._text is None: self._text = [self.name]
        return self._text
globals().update({f"rule{it}": Rule() for it in range(150)})
def parse(): return {globals()[f"rule{it}"].prepare()[1][0] for it in range(150)}
"""
    asking = "lib.parse(), lib.rule7.colour"
    check_beside_plain([with_library(tmp_path, source), "lib.rule7.colour = 1; lib.parse()", MOVE, asking, CRASH, asking])


def test_a_module_that_has_its_globals_under_a_name_keeps_an_option_when_the_session_returns(tmp_path):
    source = """
_names = globals()
key = _client = None
def ask():
    global _client, key
    if _client is None: _client, key = [key], key
    return key
"""
    begin = with_library(tmp_path, source)
    check_beside_plain([begin, "lib.key = 'a'", MOVE, "lib.ask()", MOVE, "lib.key, lib.ask()", CRASH, "lib.key, lib.ask()"])
