"""Iterators keep their places at every stage, from before their first item to after their end."""

import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

TOOLS = """
from collections import OrderedDict, deque
from itertools import *
class Numbers:
    def __iter__(self): self.n = 0; return self
    def __next__(self): self.n += 1; return self.n
class Bare:
    def __iter__(self): return type('Ones', (), {'__next__': lambda self: 1})()
class Player:
    def __init__(self, name): self.name = name
    def __repr__(self): return f'P{self.name}'
def game(hold, start, count=3):
    players = [Player(it) for it in range(count)]
    held = hold(players)
    players[0].turn = start(held)
    return held, players[0].turn
def odd(base, *content):
    return type('Odd', (base,), dict.fromkeys(['__iter__', 'items'], lambda self: iter('wrong')))(*content)
def after(steps, made):
    for _ in range(steps): next(made[-1], None)
    return made
"""
CASES = {
    "a container that leads back": [
        *(
            f"game({hold}, {start})"
            for hold in ("list", "deque", "dict.fromkeys", "OrderedDict.fromkeys")
            for start in ("iter", "reversed")
        ),
        "game(list, enumerate, 3000)",
        "game(lambda it: dict(enumerate(it)), lambda it: iter(it.items()), 3000)",
    ],
    "a source that iter() would start again": ["[enumerate(Numbers())]", "[zip('abcde', Numbers())]", "[map(str, Bare())]"],
    "a subclass": ["[list.__iter__(odd(list, 'abc'))]", "[tuple.__iter__(odd(tuple, 'abc'))]", "[iter(dict.items(odd(dict, {1: 2})))]"],
    "itertools with arrays": ["[zip_longest('a', 'abcd')]", "[product('ab', 'c')]", "[product('a', '')]"],
    "itertools": [
        "[islice(Numbers(), 5)]",
        "[islice(range(99), 2, None, 3)]",
        "game(list, cycle)",
        "[chain('a', [], range(4))]",
        "[repeat([1], 4)]",
        "[accumulate(range(6), lambda a, b: a - b)]",
        "[compress('abcdef', cycle([1, 0]))]",
        "[dropwhile(lambda it: it % 4 < 2, range(8))]",
        "[takewhile(lambda it: it != 3, range(8))]",
        "[filterfalse(None, [0, 1, '', 2, ()])]",
        "[starmap(pow, zip(range(5), repeat(2)))]",
        *["[pairwise('abcde')]"] * (sys.version_info >= (3, 11)),
        *["[batched(range(9), 2)]"] * (sys.version_info >= (3, 12)),
    ],
}


@pytest.mark.parametrize("case", CASES)
def test_an_iterator_goes_on_at_every_stage(case):
    if case == "itertools with arrays" and sys.version_info >= (3, 14):
        pytest.skip("Python 3.14 pickles nothing of itertools, and these stay")
    made = [f"v{at}_{steps} = after({steps}, {it})" for at, it in enumerate(CASES[case]) for steps in (0, 1, 3, 9)]
    step = f"print([next(it[-1], None) for it in ({', '.join(it.split()[0] for it in made)})])"
    # The last cell starts the searches for addresses and for constants, which go through the iterators too.
    check_beside_plain([TOOLS, "EMPTY = 'empty'", "\n".join(made), CRASH, step, MOVE, step, f"{step}; id(v0_9) is EMPTY"])


def test_a_pickle_hook_can_use_an_iterator_at_once(tmp_path):
    library = "class Rest(list):\n    def __reduce__(self): next(items := iter([0, *self])); return Rest, (items,)"
    check_beside_plain([with_library(tmp_path, library), "rest = lib.Rest([1, 2])", CRASH, "rest"])


def test_parsers_of_xml_go_on_in_their_process():
    with moving(NBOS_CHECK="on") as session:
        session.run("import io, xml.etree.ElementTree as ET; EMPTY = 'empty'\nclass Builder(ET.TreeBuilder): pass")
        session.crash()
        session.run("events, parser, builder = ET.iterparse(io.StringIO('<a><b/></a>')), ET.XMLParser(), Builder()")
        assert session.run("parser.feed('<c/>'); next(events)[1].tag, id(builder) is EMPTY") == "('b', False)"
        assert session.pinned() == ["builder", "events", "parser"]
        session.move()
        session.move()
        assert session.run("next(events)[1].tag, parser.close().tag") == "('a', 'c')"


@pytest.mark.skipif(sys.version_info >= (3, 14), reason="Python has given up the pickles of itertools")
def test_a_groupby_remembers_a_group_that_was_read_in_part():
    begin = "import itertools; groups = itertools.groupby('aaabbbcccd'); key, first = next(groups); next(first)"
    second = "key, second = next(groups); key, next(second)"
    check_beside_plain([begin, MOVE, second, CRASH, "next(second), list(first), [(key, list(it)) for key, it in groups]"])


@pytest.mark.parametrize("mode", ["w", "w:gz"])
def test_a_member_of_an_archive_is_read_on(mode):
    packed = f"import tarfile; print(*range(9999), sep='\\n', file=open('a', 'w'))\nwith tarfile.open('t', '{mode}') as tar: tar.add('a')"
    opened = "tar = tarfile.open('t'); member, other = tar.extractfile('a'), tar.extractfile('a')"
    step = "member.readline(), member.tell(), len(other.read(20000)), member.name"
    check_beside_plain([packed, opened, step, MOVE, step, CRASH, step, "member.close()", MOVE, "member.closed, other.read()"])
