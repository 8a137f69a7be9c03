"""Classes that derive from each other, and modules that an import hook has made."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library


def test_classes_load_when_their_groups_take_turns_in_the_hierarchy():
    made = """
one, other, Last = [], [], object
for step in range(8):
    class Last(Last):
        table = one if step % 2 else other
class Meta(type): table = one
class Between(Meta): pass
class Made(metaclass=Between): table = one
class First: table = one
class Second: table = other
class OfSecond(Second): table = one
class OfFirst(First): table = other
"""
    look = "one.append(1); [it.table for it in (*Last.__mro__[:-1], Made, Meta, OfFirst, OfSecond)]"
    check_beside_plain([made, MOVE, look, CRASH, look])


def test_subclasses_keep_their_order():
    made = """
class Model: pass
class Mixin: pass
Alpha = None
class Zeta(Model): pass
class Alpha(Mixin, Model): pass
class Gamma(Mixin): pass
many = {name: type(name, (Model,), {}) for name in 'qwertyuiop'}
"""
    look = "[it.__name__ for it in Model.__subclasses__() + Mixin.__subclasses__()]"
    later = "class Omega(Model): pass\nclass Beta(Model): pass"
    check_beside_plain([made, MOVE, look, later, "Zeta.changed = True", MOVE, look, CRASH, look])


HOOK = """
import importlib.machinery, importlib.util, linecache, os, sys, types
class Module(types.ModuleType): pass
class Loader(importlib.machinery.SourceFileLoader):
    def create_module(self, spec): return Module(spec.name)
    def exec_module(self, module):
        text = open(self.path).read().replace('> ', '')
        linecache.cache[self.path] = len(text), None, text.splitlines(True), self.path
        exec(compile(text, self.path, 'exec'), vars(module))
def load(name):
    spec = importlib.util.spec_from_file_location(name, loader=Loader(name, os.path.abspath(name + '.quoted')))
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
"""


@pytest.mark.parametrize("is_installed", [True, False])
def test_a_module_from_an_import_hook_moves_with_its_state_and_its_lines(tmp_path, is_installed):
    hook = with_library(tmp_path, HOOK) if is_installed else f"open('lib.py', 'w').write({HOOK!r}); import lib"
    text = "> rows = []\n> class Row: pass\n> def add():\n>     rows.append(Row())\n"
    made = f"open('helpers.quoted', 'w').write({text!r}); lib.load('helpers'); import helpers, inspect"
    look = "helpers.add(); [type(it) is helpers.Row for it in helpers.rows], inspect.getsource(helpers.add), type(helpers).__name__"
    check_beside_plain([hook, made, look, MOVE, look, CRASH, look])
