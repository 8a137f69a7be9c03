"""Code that compares a text, a number or a tuple with `is` gives the same answers after a move."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

HOLDERS = """
import collections as c, dataclasses, functools, types
class Plain: shared = MARK
@dataclasses.dataclass(slots=True, frozen=True)
class Slots: it: object = MARK
def default(it=MARK, *, named=MARK): return it, named
def enclose(it): return lambda: it
plain = Plain(); plain.it = alias = MARK
rows, pair, queue, slots, inner = [[MARK, 1]], (1, MARK), c.deque([MARK]), Slots(), enclose(MARK)
table, ordered, counts = {"a": MARK, MARK: 1, "z": 2}, c.OrderedDict({MARK: MARK, "z": 2}), c.Counter([MARK])
space, bound = types.SimpleNamespace(it=MARK), functools.partial(default, MARK)
records = [{"n": n, "it": MARK} for n in range(3000)]
"""
HELD = """
plain.it, Plain.shared, alias, *default(), *rows[0], *pair, *queue, slots.it, Slots().it, inner(), *table, *table.values(),
*ordered, *ordered.values(), *counts, space.it, *bound(), *records[2000].values()
"""
SHOWN = f"print([it is MARK for it in ({HELD})], table, ordered)"
COMPARES = """
UNSET = "<unset>"
class Option:
    OFF = ("off",)
    def __init__(self): self.values = [UNSET, self.OFF]
    def state(self): return self.values[0] is UNSET, self.values[1] is self.OFF
"""
NOTEBOOKS = {
    "argparse": ["import argparse; p = argparse.ArgumentParser(); p.add_argument('--lr', default=0.1);", "p.parse_args([])"],
    "optparse": ["import optparse as o; p = o.OptionParser(prog='a'); p.add_option('-x', help=o.SUPPRESS_HELP);", "p.format_help()"],
    "a module's number": ["import math; far = {1: math.inf, 2: 1.5}", "[it is not math.inf for it in far.values()]"],
    "a text of the source": ["config = {'mode': 'train'}", "config['mode'] is 'train'"],
    "a default": ["_missing = 'no value'\ndef given(it=_missing): return _missing is not it", "given(), given(1)"],
    "a parameter": [
        "PAD = '<pad>'; row = ['a', PAD]\ndef pads(row, pad=PAD): return [it is pad for it in row]\ndef same(a, b): return a is b",
        "pads(row), pads(row, PAD), same(row[1], PAD)",
    ],
    "a class": [f"{COMPARES}option = Option()", "option.state()"],
    "a file": [f"print({COMPARES!r}, file=open('mine.py', 'w'), flush=True); import mine; option = mine.Option()", "option.state()"],
    "two attributes": [
        "class Term:\n    def __init__(self, op): self.op = op\n    def fits(self, other): return self.op is other.op\n"
        "rules, goal = [Term('Sells'), Term('Owns')], Term('Owns')",
        "[it.fits(goal) for it in rules], rules[0].fits(Term('Sells'))",
    ],
    "one of equal tuples": [
        "points = [(n % 3, 0) for n in range(3000)]; best = points[4]\ndef others(): return [it for it in points if it is not best]",
        "len(others())",
    ],
    "a chosen tuple": ["points = [(n, 0) for n in range(4)]; best = max(points)", "[it for it in points if it is not best]"],
    "two equal tuples": ["a = (1, 2); b = tuple([1, 2]); c = a", "a is b, c is a"],
    "a constant and an equal tuple": ["A = (1, 2); b = tuple([1, 2])", "[it is A for it in (A, b)]"],
    "two variables": ["a = 1000; b = int('1000'); both = [b]", "a is b, both[0] is a"],
    "values that only seem equal": [
        "ZERO, ONE = 0.0, (1,); near = [-0.0, 0, (1.0,), (True,)]",
        "[it is ZERO or it is ONE for it in near], near",
    ],
}


@pytest.mark.parametrize("mark", ["'<empty>'", "float('inf')", "('no', 'value')", "-9999"])
def test_a_constant_is_itself_in_every_holder(mark):
    check_beside_plain([f"MARK = {mark}", HOLDERS, CRASH, SHOWN, MOVE, SHOWN, "records[0]['n'] = 7", MOVE, SHOWN, "records[:2]"])


@pytest.mark.parametrize("name", NOTEBOOKS)
def test_comparisons_keep_their_answers(name):
    made, shown = NOTEBOOKS[name]
    check_beside_plain([made, CRASH, shown, MOVE, shown])


def test_copies_come_back_to_the_process_that_made_the_constant():
    shown = "[it is EMPTY for it in board]"
    check_beside_plain(["EMPTY = '--'; board = [EMPTY] * 3", *[MOVE, "board.append(EMPTY)", MOVE, shown] * 2])


def test_a_library_knows_its_constants(tmp_path):
    check_beside_plain([f"{with_library(tmp_path, COMPARES)}; options = [lib.Option() for _ in range(2000)]", CRASH, "options[5].state()"])


def test_a_copy_that_a_cell_has_passed_on_is_found():
    check_beside_plain(["EMPTY = '--'; board = [EMPTY] * 3", CRASH, "row = board[:2]", "row[0] is EMPTY, board[2] is EMPTY"])
