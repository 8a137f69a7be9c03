"""A library's class stays one class if a decorator has put something else under its name."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

CLASS = """
@cover
class Item:
    made = 0
    def __init__(self): self.size = 1; type(self).made += 1
"""
IN_CLOSURE = """
def cover(cls):
    instances = {}
    def get():
        if cls not in instances: instances[cls] = cls()
        return instances[cls]
    return get
"""
IN_GLOBAL = "instances = {}\n" + IN_CLOSURE.replace("    instances = {}\n", "")
FACTORY = "import functools\ndef cover(cls): return functools.wraps(cls)(lambda: cls())"
OBJECT = "class cover:\n    def __init__(self, cls): self.cls = cls\n    def __call__(self): return self.cls()"


@pytest.mark.parametrize("cover", [IN_CLOSURE, IN_GLOBAL], ids=["a closure", "a global"])
@pytest.mark.parametrize("first", ["lib.Item().size = 3", "it = lib.Item(); it.size = 3"])
def test_a_singleton_stays_single(tmp_path, cover, first):
    later = [MOVE, "it = globals().get('it') or lib.Item()", "lib.Item().size += 1", CRASH, "it is lib.Item(), it.size"]
    check_beside_plain([with_library(tmp_path, cover + CLASS), first, *later])


@pytest.mark.parametrize("cover", [FACTORY, OBJECT], ids=["a function", "an object"])
def test_instances_of_two_processes_have_one_class(tmp_path, cover):
    show = "type(a) is type(lib.Item()), isinstance(b, type(lib.Item())), type(b).__name__"
    cells = ["a = lib.Item()", "class Mine(type(a)): pass\nb = Mine()", MOVE, show, "type(a).added = 5", CRASH, show, "a.added"]
    check_beside_plain([with_library(tmp_path, cover + CLASS), *cells])


def test_a_class_that_a_function_of_its_name_makes_later_is_copied(tmp_path):
    source = "def Row():\n    Row.last = type('Row', (), {'size': 2})\n    return Row.last()"
    check_beside_plain([with_library(tmp_path, source), "row = lib.Row()", CRASH, "row.size"])
