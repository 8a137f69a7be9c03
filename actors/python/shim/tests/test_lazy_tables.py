"""A library fills a table at its first use, and crosses that work off a list. A copy of only the list would leave the table empty."""

import pytest
from beside import CRASH, check_beside_plain, with_library

SOURCE = """
import math
class Registry:
    def __init__(self): self.helpers, self.pending = {{}}, {pending}
    def find(self, function):
        if function not in self.helpers: self.load()
        return self.helpers[function]
    def load(self):
        {load}
def of_math(): return {{it: (lambda: 42) for it in [math.sin, *filter(callable, vars(math).values())][:{size}]}}
REGISTRY = Registry()
def compute(): return REGISTRY.find(math.sin)()
"""
WAYS = {
    "table": ("{'math': of_math}", "self.helpers.update(self.pending.pop('math')())"),
    "list": ("[of_math]", "while self.pending: self.helpers.update(self.pending.pop()())"),
    "names": ("{'of_math'}", "while self.pending: self.helpers.update(globals()[self.pending.pop()]())"),
    "emptied": ("[of_math]", "self.helpers.update(self.pending[0]()); self.pending = []"),
    "single": ("of_math", "self.helpers.update(self.pending()); self.pending = None"),
    "due": ("True", "self.helpers.update(of_math() if self.pending else {}); self.pending = False"),
    "done": ("False", "self.helpers.update({} if self.pending else of_math()); self.pending = True"),
    "listed": ("[]", "self.helpers.update({} if self.pending else of_math()); self.pending.append('math')"),
}


@pytest.mark.parametrize("call", ["lib.compute()", "import math; lib.REGISTRY.find(math.sin)()", "lib.compute(), 'math'"])
@pytest.mark.parametrize("size", [3, pytest.param(60, marks=pytest.mark.heavy)])
@pytest.mark.parametrize("way", WAYS)
def test_another_process_fills_the_table_itself(tmp_path, way, size, call):
    pending, load = WAYS[way]
    source = SOURCE.format(pending=pending, load=load, size=size)
    check_beside_plain([with_library(tmp_path, source), call, CRASH, call])


OPTIONS = """
paths, strict, _found = ["a", "b"], True, {}
def find(it):
    if it not in _found: _found[it] = [strict, *paths]
    return _found[it]
def relax():
    global strict
    strict = False
def add(path): paths.append(path)
def drop(): paths.pop()
def configure(path): add(path), relax()
"""


@pytest.mark.parametrize("wish", ["lib.relax()", "lib.strict = None", "lib.paths.clear()", "lib.drop()", "lib.configure('c')"])
def test_an_option_travels_although_its_cell_fills_a_cache(tmp_path, wish):
    check_beside_plain([with_library(tmp_path, OPTIONS), f"{wish}; lib.find(1)", CRASH, "lib.find(2)"])


def test_so_does_a_private_flag_that_the_cell_sets_through_another_function(tmp_path):
    source = OPTIONS.replace("strict", "_strict") + "def lenient(): relax()"
    check_beside_plain([with_library(tmp_path, source), "lib.lenient(); lib.find(1)", CRASH, "lib.find(2)"])


def test_pending_functions_may_fill_the_table_themselves(tmp_path):
    source = """
_table = {}
def _defaults(): _table[len] = lambda: 42
_pending = [_defaults]
def _load():
    while _pending: _pending.pop()()
def compute(): return _load() or _table[len]()
"""
    check_beside_plain([with_library(tmp_path, source), "lib.compute()", CRASH, "lib.compute()"])
