"""Objects that a library makes on demand, and that the same statement changes."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

MAKERS = """
import bisect, functools, os, threading
class Config:
    def __init__(self): self.paths, self.limits = ["b"], {"a": 1}
@functools.cache
def settings(): return Config()
_config, _named, _local = None, {}, threading.local()
def config():
    global _config
    if _config is None: _config = Config()
    return _config
def named(name):
    if name not in _named: _named[name] = Config()
    return _named[name]
def local():
    if not hasattr(_local, "config"): _local.config = Config()
    return _local.config
class Single:
    _it = None
    def __new__(cls):
        if cls._it is None:
            cls._it = super().__new__(cls)
            Config.__init__(cls._it)
        return cls._it
class Once(type):
    _made = {}
    def __call__(cls):
        if cls not in cls._made: cls._made[cls] = super().__call__()
        return cls._made[cls]
class Registry(Config, metaclass=Once): pass
def once(cls):
    made = {}
    def get():
        if cls not in made: made[cls] = cls()
        return made[cls]
    return get
def lazy(cls):
    it = None
    def get():
        nonlocal it
        if it is None: it = cls()
        return it
    return get
tabled, enclosed = once(Config), lazy(Config)
class App:
    _late = None
    @functools.cached_property
    def first(self): return Config()
    @property
    def late(self):
        if self._late is None: self._late = Config()
        return self._late
app = App()
def add_path(path): bisect.insort(settings().paths, path.lower())
def set_limit(name, value): config().limits[name.lower()] = value
_worker = None
def worker():
    global _worker
    if _worker is None:
        _worker = Config()
        _worker.paths.append(os.getpid())
    return _worker
"""
WAYS = [f"lib.{it}" for it in ("settings()", "config()", "named('k')", "local()", "Single()", "Registry()", "app.first", "app.late")]
WAYS += "lib.tabled()", "lib.enclosed()"
ASKING = f"[vars(it) for it in ({', '.join(WAYS)})]"


@pytest.mark.parametrize(
    "change",
    [
        "bisect.insort({}.paths, chr(97))",
        pytest.param("{}.limits[chr(98)] = 2", marks=pytest.mark.heavy),
        pytest.param("def change(it): it.paths *= 2\nchange({})", marks=pytest.mark.heavy),
    ],
    ids=["by a function", "under a computed key", "in the user's function"],
)
def test_the_change_is_safe_at_the_reply_however_the_library_keeps_its_object(tmp_path, change):
    check_beside_plain([with_library(tmp_path, MAKERS), "import bisect", *map(change.format, WAYS), CRASH, ASKING, MOVE, ASKING])


@pytest.mark.parametrize("start", ["pass", pytest.param(ASKING, marks=pytest.mark.heavy)], ids=["made for it", "made earlier"])
def test_a_function_of_the_library_may_change_the_object(tmp_path, start):
    check_beside_plain([with_library(tmp_path, MAKERS), start, "lib.add_path('A'); lib.set_limit('B', 2)", CRASH, ASKING])


def test_a_variable_stays_the_object_that_a_table_of_the_library_has(tmp_path):
    making, same = "it, paths = lib.named('k'), lib.Registry().paths", "it is lib.named('k'), paths is lib.Registry().paths"
    changing = "it.limits.clear(); paths.append(1)"
    check_beside_plain([with_library(tmp_path, MAKERS), making, MOVE, changing, same, "del it, paths", CRASH, ASKING])


def test_an_object_that_the_cell_only_reads_is_made_anew_in_the_next_process(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, MAKERS), "import os", asking := "os.getpid() in lib.worker().paths")
        session.move()
        assert session.run(asking) == "True"


def test_a_result_that_the_library_does_not_keep_ends_with_its_last_reference(tmp_path):
    source = """
ENDED, _counts = [], {}
class Part:
    def __del__(self): ENDED.append(1)
class Thing:
    def __init__(self): self.part = Part()
def make(name):
    _counts[name] = 1
    return Thing()
"""
    check_beside_plain([with_library(tmp_path, source), "def use(): lib.make('a'); return len(lib.ENDED)", "use()"])
