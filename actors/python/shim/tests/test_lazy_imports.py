"""A lazy import of Python 3.15 stays lazy through a move, and a library that was imported so is observed like any other."""

import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_reach import gpu

pytestmark = [
    pytest.mark.skipif(sys.version_info < (3, 15), reason="this Python has no lazy imports"),
    pytest.mark.parametrize("change", [MOVE, CRASH], ids=["move", "crash"]),
]

LIBRARY = """
lazy import wave
lazy from colorsys import rgb_to_hsv
OPTIONS, LEVEL, TABLES, _UNSET = {}, 1, frozendict(handlers=[]), sentinel('unset')
def set_level(level):
    global LEVEL
    LEVEL = level
def work(): return rgb_to_hsv(1, 0, 0), wave.__name__
class Field:
    def __init__(self): self.value = _UNSET
    def is_unset(self): return self.value is _UNSET
"""


def after_each(change, *cells):
    return [step for cell in cells for step in (cell, change)]


def test_nothing_is_imported_before_its_use(change):
    imports = """
import sys
lazy import colorsys, not_installed
lazy import xml.dom.minidom
lazy import xml.sax
lazy import xml.dom.pulldom as pull
lazy from wave import Error, open as read
def convert(): return colorsys.rgb_to_hsv(1, 0, 0)
"""
    loaded = "[name in sys.modules for name in ('colorsys', 'xml.dom.minidom', 'xml.dom.pulldom', 'wave')]"
    failing = "try: not_installed\nexcept ImportError as error: print(error)"
    uses = "convert(), xml.sax.__name__", loaded, "xml.dom.minidom.__name__, pull.__name__, Error, read.__name__", failing
    check_beside_plain(after_each(change, imports, loaded, *uses))


@pytest.mark.parametrize("early", ["", "__import__('lib');"], ids=["by its use", "before"])
@pytest.mark.parametrize(
    "use", ["lib.set_level(3)", "set_level(3)", "def go(): lib.LEVEL = 3\ngo()", "OPTIONS['a'] = 2", "lib.TABLES['handlers'].append(1)"]
)
def test_the_first_use_can_set_an_option(change, early, use, tmp_path):
    imports = with_library(tmp_path, LIBRARY).replace("; import lib", "\nlazy import lib\nlazy from lib import OPTIONS, set_level")
    shown = "lib.LEVEL, lib.OPTIONS, lib.TABLES, lib.work(), OPTIONS is lib.OPTIONS"
    check_beside_plain([*after_each(change, f"{imports}\n{early}", use), shown])


def test_the_proxies_and_sentinels_of_a_library_are_its_own(change, tmp_path):
    cells = with_library(tmp_path, LIBRARY), "field = lib.Field(); lib.work()", "field.is_unset(), lib.work()"
    check_beside_plain(after_each(change, *cells))


def test_a_name_gets_the_value_of_the_moment_of_its_first_use(change):
    source = "lazy import wave\nITEMS = []\ndef name(): return wave.__name__"
    imports = f"open('helper.py', 'w').write({source!r})\nlazy from helper import ITEMS\nimport helper"
    cells = imports, "vars(helper)['ITE' + 'MS'] = [1]", "ITEMS.append(2)", "ITEMS, helper.ITEMS, helper.name()"
    check_beside_plain(after_each(change, *cells))


def test_all_imports_can_be_lazy(change):
    cells = "import sys; sys.set_lazy_imports('all')", "import wave", "sys.get_lazy_imports(), 'wave' in sys.modules", "wave.__name__"
    check_beside_plain(after_each(change, *cells))


def test_a_proxy_needs_a_gpu_if_its_import_does(change):
    with moving() as session:
        session.run("lazy import colorsys, torch\nlazy from cupy import zeros")
        change(session)
        for code, may in ("colorsys.rgb_to_hsv(1, 0, 0)", False), ("torch.ones(1)", True), ("zeros(1)", True):
            assert (gpu(session.here, code) is not None) == may, code
