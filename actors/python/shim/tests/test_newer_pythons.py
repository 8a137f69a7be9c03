"""Objects of the standard library whose inside has changed since Python 3.11."""

import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain

COMPRESSED = """
import {} as module
with module.open('lines', 'wt') as written: written.write('a\\nb\\nc\\n')
with module.open('lines') as closed: pass
reader = module.open('lines'); reader.readline()
"""
READ = "written.closed, closed.closed, reader.readline(), getattr(reader, 'name', None)"
SLOTS = """
class Pair(tuple): __slots__ = ('notes',)
rows = [Pair((n, 2)) for n in range(5000)]
for row in rows: row.notes = [row[0]]
"""
# Each has the first version, a cell that makes objects, and one that uses them.
CASES = {
    "bz2": (10, COMPRESSED.format("bz2"), READ),
    "lzma": (10, COMPRESSED.format("lzma"), READ),
    "zstd": (14, COMPRESSED.format("compression.zstd"), READ),
    "json": (10, "import json; decoder = json.JSONDecoder(parse_int=float)", "decoder.decode('[1]')"),
    "arrays of json": (15, "import json; decoder = json.JSONDecoder(array_hook=tuple)", "decoder.decode('[1]')"),
    "url": (10, "from urllib.parse import *; parts = urlsplit('a://b/?'), urlparse(b'c#')", "[it.geturl() for it in parts]"),
    "temporary files": (
        10,
        "from tempfile import NamedTemporaryFile as new\nwith new() as closed: pass\nkept = new('w', delete=False, dir='.')",
        "kept.write('a'); kept.flush(); closed.closed, open(kept.name).read()",
    ),
    "lines as Windows ends them": (
        10,
        "open('rows', 'wb').write(b'a\\r\\n' * 9); rows = open('rows', newline=''); next(rows)",
        "next(rows)",
    ),
    "annotations as texts": (10, "from __future__ import annotations\nclass Row: x: Later = 1", "vars(Row)['__annotations__']"),
    "an open context of pandas": (
        11,
        "import pandas as pd; context = pd.option_context('display.width', 9); context.__enter__()",
        "pd.options.display.width",
    ),
    "ctypes": (
        10,
        "import ctypes as c\nclass Point(c.Structure): _fields_ = [('xy', c.c_double * 2)]\npoint = Point((1, 2))",
        "point.xy[0] += 1; point.xy[:]",
    ),
    "slots of a tuple": (15, SLOTS, "rows[7].notes.append(1); rows[8].notes = len(rows[7].notes); rows[7].notes, rows[8].notes, rows[9]"),
    "a generator expression that has not begun": (
        10,
        "class Counts:\n  n = 0\n  def __iter__(self): self.n += 1; return iter('ab')\nsource = Counts(); items = (it for it in source)",
        "source.n",
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_they_survive_a_crash_and_a_move(case):
    minor, make, use = CASES[case]
    if sys.version_info < (3, minor):
        pytest.skip("this Python has no such object")
    check_beside_plain([make, CRASH, use, MOVE, use, CRASH, use])
