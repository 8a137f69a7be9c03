"""A library's object keeps its entry in a table with weak values."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

THING = """
from lib.base.ids import register
class Thing:
    def __init__(self): self.number = register(self)
"""
IDS = """
import weakref, numpy
ALIVE = weakref.WeakValueDictionary()
def register(it):
    number = max(map(int, ALIVE), default=0) + 1
    ALIVE[KEY] = it
    return number
def find(number): return ALIVE.get(KEY)
"""


@pytest.mark.parametrize("key, count", [("number", 1), ("numpy.int64(number)", 1), ("str(number)", 1), ("number", 1500)])
def test_the_next_id_follows_those_in_a_table_of_another_module(tmp_path, key, count):
    importing = with_library(tmp_path, "")
    (tmp_path / "site-packages/lib.py").unlink()
    (package := tmp_path / "site-packages/lib").joinpath("base").mkdir(parents=True)
    sources = {"__init__": "from lib.things import Thing", "things": THING, "base/__init__": "", "base/ids": IDS.replace("KEY", key)}
    for name, source in sources.items():
        (package / f"{name}.py").write_text(source)
    ask = "made.append(lib.Thing()); print(made[-1].number, lib.base.ids.find(first.number) is first)"
    check_beside_plain([importing, f"first, made = lib.Thing(), [lib.Thing() for _ in range({count})]", MOVE, ask, MOVE, ask, CRASH, ask])


def test_an_address_is_no_key_in_another_process(tmp_path):
    source = "import weakref\nALIVE = weakref.WeakValueDictionary()\nclass Thing:\n    def __init__(self): ALIVE[id(self) + 1] = self"
    ask = "print(all(key == id(it) + 1 for key, it in lib.ALIVE.items()))"
    check_beside_plain([with_library(tmp_path, source), "thing = lib.Thing()", MOVE, "thing.used = True", ask])


def test_an_object_is_found_again_by_a_pair_of_numbers(tmp_path):
    source = "import weakref\nALL = weakref.WeakValueDictionary()\nclass Point: pass\ndef at(x, y): return ALL.setdefault((x, y), Point())"
    ask = "print(lib.at(1, 2) is point)"
    check_beside_plain([with_library(tmp_path, source), "point = lib.at(1, 2)", MOVE, ask, CRASH, ask])
