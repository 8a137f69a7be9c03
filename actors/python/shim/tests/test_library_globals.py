"""Objects that refer to the globals of a library, and globals that a library makes for a cell."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

GLOBALS = """
import itertools, random, threading, types
OPTIONS, HOOKS, _WORDS = {"digits": 2, "plot": {"width": 1}}, [], {}
STYLE, LOCAL, IDS, DICE = types.SimpleNamespace(colour="red"), threading.local(), itertools.count(), random.Random()
EVEN = itertools.count(0, 2)
def set_option(name, value): OPTIONS[name] = value
def number(word): return _WORDS.setdefault(word, len(_WORDS))
class Thing:
    plugins = {}
    def __init__(self):
        self.options, self.hooks, self.style, self.local, self.ids, self.dice = OPTIONS, HOOKS, STYLE, LOCAL, IDS, DICE
        self.known, self.words = self.plugins, _WORDS
"""


def test_an_object_sees_later_changes_of_the_globals_that_it_refers_to(tmp_path):
    setting = "lib.set_option('digits', 5); lib.HOOKS.append(1); lib.STYLE.colour = lib.LOCAL.user = lib.Thing.plugins['a'] = 'new'"
    asking = "it.options, it.hooks, it.style, it.local.user, it.known, next(it.ids), next(lib.IDS), it.dice.random(), lib.DICE.random()"
    check_beside_plain([with_library(tmp_path, GLOBALS), "it = lib.Thing()", MOVE, setting, "lib.DICE.seed(1)", asking, CRASH, asking])


@pytest.mark.parametrize(
    ("making", "way"),
    [
        ("it = [lib.OPTIONS]", "it[0]"),
        pytest.param("it = [lib.Thing() for _ in range(20000)]", "it[-1].options", marks=pytest.mark.heavy),
        pytest.param("def it(options=lib.OPTIONS): return options", "it()", marks=pytest.mark.heavy),
        pytest.param("class it: options = lib.OPTIONS", "it.options", marks=pytest.mark.heavy),
        pytest.param("open('it.py', 'w').write('from lib import OPTIONS'); import it", "it.OPTIONS", marks=pytest.mark.heavy),
    ],
)
def test_a_write_through_a_variable_reaches_the_library_and_is_safe_at_the_reply(tmp_path, making, way):
    check_beside_plain([with_library(tmp_path, GLOBALS), making, MOVE, f"{way}['plot']['width'] += 1", CRASH, f"lib.OPTIONS, {way}"])


@pytest.mark.heavy
@pytest.mark.parametrize("adding", ["it += [lib.Thing() for _ in range(20000)]", "it += [*([] for _ in range(100)), lib.Thing()]"])
def test_a_reference_that_an_older_variable_gains_is_found_before_a_move(tmp_path, adding):
    check_beside_plain([with_library(tmp_path, GLOBALS), "it = []", adding, "1", MOVE, "lib.set_option('digits', 5)", "it[-1].options"])


def test_a_variable_keeps_what_the_library_replaces_or_leaves_behind(tmp_path):
    making = "it = lib.Thing(); plot, even = [it.options['plot']], [lib.EVEN]; lib.number('a')"
    making += "; it.dice.random(); state = it.dice.getstate()"
    asking = "plot, it.options, it.hooks, lib.HOOKS, it.words, next(even[0]), it.dice.getstate() == state"
    changes = ["lib.set_option('plot', {})", "lib.HOOKS = [3]"]
    reordering = "it.options['digits'] = it.options.pop('digits')"
    check_beside_plain([with_library(tmp_path, GLOBALS), making, MOVE, *changes, CRASH, asking, reordering, CRASH, asking])


def test_instances_that_share_a_table_of_their_class_as_attributes_keep_its_content(tmp_path):
    source = """
class State:
    _shared = {}
    @classmethod
    def put(cls, name, value): cls._shared[name] = value
    def __init__(self): self.__dict__ = self._shared
"""
    making = "it = lib.State(); it.put('device', 'cpu'); it.put('steps', 0)"
    asking = "it.steps += 1; it.device, lib.State().steps"
    check_beside_plain([with_library(tmp_path, source), making, MOVE, asking, MOVE, asking, CRASH, asking])


def test_a_variable_keeps_the_order_that_it_gave_to_an_ordered_table_of_a_library(tmp_path):
    importing = with_library(tmp_path, "import collections; STEPS = collections.OrderedDict(a=1, b=2)")
    check_beside_plain([importing, "it = [lib.STEPS]", MOVE, "it[0].move_to_end('a')", CRASH, "it"])


def test_the_numpy_generators_of_a_library_go_on(tmp_path):
    source = """
import numpy
_old, _new = numpy.random.RandomState(), numpy.random.default_rng(0)
def start(number): _old.seed(number)
def draw(): return _old.normal(), _new.random()
"""
    check_beside_plain([with_library(tmp_path, source), "lib.start(1); lib.draw()", MOVE, "lib.draw()", CRASH, "lib.draw()"])


def test_classes_and_functions_that_a_library_makes_among_its_globals_travel(tmp_path):
    source = """
def create(name, part):
    def start(self): self.part = part()
    globals()[name] = type(name, (list,), {"__init__": start})
def define(name): exec(f"def {name}(): return Outer()", globals())
"""
    making = "lib.create('Inner', dict); lib.create('Outer', lib.Inner); lib.define('make'); first = lib.make()"
    asking = "type(first) is type(lib.make()) is lib.Outer, type(lib.Outer().part) is lib.Inner, first.part.part"
    check_beside_plain([with_library(tmp_path, source), making, MOVE, asking, "lib.create('Inner', set)", CRASH, asking])


def test_the_submodule_of_an_extension_is_no_module_of_the_notebook(tmp_path):
    """Rust's bindings give such a module only the last part of its name."""
    source = """
import sys, types, xxhash._xxhash as extension
part = extension.part = sys.modules["xxhash._xxhash.part"] = types.ModuleType("part")
Point = part.Point = type("Point", (), {"__module__": "xxhash._xxhash.part"})
"""
    with moving() as session:
        session.run(with_library(tmp_path, source), "part = lib.part; it = lib.Point()")
        session.move()
        assert session.run("part is lib.part, type(it) is lib.Point") == "(True, True)"
        assert session.notices == session.pinned() == []


def test_counts_and_attributes_inside_the_functions_of_a_library_go_on(tmp_path):
    source = """
import dataclasses, functools, random
from itertools import count
_names, _labels, _next = (f"t{it}" for it in count()), map("v{}".format, count()), functools.partial(next, count())
def default(ids=count()): return next(ids)
def fresh():
    fresh.last += 1
    return fresh.last
fresh.last = 0
@dataclasses.dataclass
class Node: id: int = dataclasses.field(default_factory=count().__next__)
class Dice(random.Random): pass
_dice = Dice()
def seed(number): _dice.seed(number)
def draw(): return next(_names), next(_labels), _next(), default(), fresh(), Node(), _dice.random()
"""
    check_beside_plain([with_library(tmp_path, source), "lib.seed(1); lib.draw()", MOVE, "lib.draw()", CRASH, "lib.draw()"])


CACHED = """
import functools, os, socket
class Settings:
    def __init__(self): self.level = 0
@functools.lru_cache(maxsize=1)
def settings(): return Settings()
@functools.cache
def _registry(): return {}
@functools.cache
def _pool(): return [socket.socket()]
@functools.cache
def host(): return {"pid": os.getpid()}
def register(name, value): _registry()[name] = value
def show(): return settings().level, _registry(), len(_pool()), host()["pid"] == os.getpid()
"""


@pytest.mark.parametrize("start", ["pass", pytest.param("lib.show()", marks=pytest.mark.heavy)])
def test_the_object_that_a_cached_function_keeps_travels_once_a_cell_has_changed_it(tmp_path, start):
    setting, asking = "lib.settings().level = 5; lib.register('a', 1)", "lib.show()"
    later = [
        "it, host = lib.settings(), lib.host()",
        MOVE,
        "it.level += 1",
        CRASH,
        asking,
        "lib.settings.cache_clear()",
        MOVE,
        asking,
        "it.level",
    ]
    check_beside_plain([with_library(tmp_path, CACHED), start, setting, MOVE, asking, *later])


ON_DEMAND = """
import contextvars, functools
class Config:
    def __init__(self): self.paths, self.limits = ["a"], {"a": 1}
@functools.cache
def plugins(): return ["a"]
@functools.cache
def _hooks(): return []
@functools.cache
def words(): return {"a"}
@functools.cache
def settings(): return Config()
_config, _bound = None, {}
def config():
    global _config
    if _config is None: _config = Config()
    return _config
def hook(function): _hooks().append(function); return function
def bind(name, value):
    if (key := "lib_" + name) not in _bound: _bound[key] = contextvars.ContextVar(key)
    return _bound[key].set(value)
def show(): return plugins(), [it() for it in _hooks()], words(), vars(settings()), vars(config()), [it.get() for it in _bound.values()]
"""


@pytest.mark.parametrize(
    "steps",
    [
        ["lib.plugins().append(3)", "lib.words().discard('a')", "lib.config().paths.insert(0, 'b')", "@lib.hook\ndef one(): return 1"],
        pytest.param(["lib.plugins()[0] = 1", "del lib.config().limits['a']", "lib.settings().paths.pop()"], marks=pytest.mark.heavy),
        pytest.param(["it = lib.settings()", MOVE, "it.paths.append(1)"], marks=pytest.mark.heavy),
        pytest.param(["lib.bind('a', 1);", MOVE, "lib.show()", "lib.bind('a', 2);"], marks=pytest.mark.heavy),
    ],
    ids=["methods", "items", "a variable", "context variables"],
)
def test_a_change_travels_also_if_its_cell_has_made_the_library_s_object(tmp_path, steps):
    check_beside_plain([with_library(tmp_path, ON_DEMAND), *steps, CRASH, "lib.show()", MOVE, "lib.show()"])


BY_NAME = """
import contextvars
_bound = {}
def bind(name, value):
    if (key := "lib_" + name) not in _bound: _bound[key] = contextvars.ContextVar(key, default=...)
    _bound[key].set(value)
def show(): return sorted((it.name, value) for it, value in contextvars.copy_context().items() if it.name[:4] == "lib_" and value != ...)
"""


def test_the_context_has_no_earlier_copy_of_a_library_s_variable(tmp_path):
    changes = (it for value in ("2", "3", "...") for it in (f"lib.bind('a', {value})", MOVE, "lib.show()"))
    check_beside_plain([with_library(tmp_path, BY_NAME), "lib.bind('a', 1)", MOVE, *changes])


HELPERS = """
class Meta(type):
    def __init__(cls, name, bases, members):
        key = HELPER_NAME
        globals()[key] = helper = type(key, (), {"size": members.get("size")})
        cls.options = type("Options", (helper,), {})
class Strategy(metaclass=Meta): pass
"""
DERIVING = "class Mine(lib.Strategy): size = 3"


def test_the_helpers_that_a_metaclass_names_after_a_class_travel_with_it(tmp_path):
    importing = with_library(tmp_path, HELPERS.replace("HELPER_NAME", "'Of_' + name"))
    check_beside_plain([importing, DERIVING, CRASH, "Mine.options.size", MOVE, "Mine().options.size"])


def test_a_class_is_pinned_if_one_of_its_helpers_does_not_load(tmp_path):
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, HELPERS.replace("HELPER_NAME", "f'Helper{len(globals())}'")), DERIVING, "other = lib.Strategy()")
        session.hand_over()
        assert session.pinned() == ["Mine"]


def test_an_object_travels_whose_class_names_its_module_by_a_derived_text(tmp_path):
    source = "class Name(str): pass\nclass Function: pass\nFunction.__module__ = Name(__name__)"
    check_beside_plain([with_library(tmp_path, source), "it = lib.Function()", CRASH, "type(it) is lib.Function"])


OF_FUNCTION = """
def plot(): pass
plot.style, plot.options = "light", {}
def use(style): plot.style = style
def configure(**options): plot.options.update(options)
"""


def test_options_in_the_attributes_of_a_function_travel(tmp_path):
    show = "lib.plot.style, lib.plot.options"
    check_beside_plain([with_library(tmp_path, OF_FUNCTION), "lib.use('dark')", MOVE, show, "lib.configure(size=3)", CRASH, show])
