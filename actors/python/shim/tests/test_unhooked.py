"""An object of pure Python whose hook gives a wrong copy travels without that hook, unless the hook shows a reason."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

LIBRARY = """
import os, socket, weakref

class Rounds:
    def __init__(self, value): self._value = value
    def __repr__(self): return repr(self._value)
    def __reduce__(self): return type(self), (float(round(self._value)),)

class Detaches:
    __slots__ = ("rows",)
    def __init__(self, rows): self.rows = rows
    def __repr__(self): return repr(self.rows)
    def __reduce__(self): return Detaches, (self.rows[:1],)

class Token(str):
    def __new__(cls, text, line=None):
        made = super().__new__(cls, text); made._line = line; return made
    def __repr__(self): return f"{self}:{self._line}"
    def __reduce__(self): return Token, (str(self),)

class Key(Rounds):
    def __hash__(self): return hash(self._value)

class Buckets(Rounds):
    def place(self, key): return hash(key) % 8

class Address(Rounds):
    def __init__(self, value): self._value, self._own = value, id(self)

class Connected(Rounds):
    def __init__(self, value): self._value, self._socket = value, socket.socket()

class Reopens(Rounds):
    def __init__(self, value): self._value, self._where = value, os.open(os.devnull, 0)

class Enrols(Rounds):
    living = weakref.WeakSet()
    def __init__(self, value): self._value = value; self.living.add(self)

class Shared:
    def __init__(self): self._kernels = {}
    def work(self): self._kernels.setdefault((int, 1), len); return self
    def __reduce__(self): return shared, ()
def shared(found=[]):
    found += [] if found else [Shared()]
    return found[0]
"""
CASES = {
    "rounded": ["it = lib.Rounds(1.5)", "it._value += 0.25"],
    "later": ["it = lib.Rounds(1.0)", "it._value += 0.25"],
    "nested": ["rows = [lib.Rounds(0.5), 2]; it = lib.Detaches(rows)", "rows.append(3)"],
    "text": ["it = {lib.Token('a', 4): 1}", "it['a'] += 1"],
    "key": ["key = lib.Key(0.5); key.table = it = {key: 1}", "it[key] += 1"],
    "many": ["rows = [{'n': [n], 'r': lib.Rounds(n + 0.5)} for n in range(3000)]", "it = sum(row['r']._value for row in rows)"],
    "subclass": ["class Own(lib.Rounds): pass\nit = Own(0.5)", "it = it, Own(2.5)"],
    "backend": ["rows = lib.Detaches([1, lib.shared().work()])", "it = rows.rows[1] is lib.shared()"],
    "two groups": ["one, other = lib.Rounds(0.5), lib.Rounds(2.5)", "it = one, other"],
}


@pytest.mark.parametrize("name", [it if it == "nested" else pytest.param(it, marks=pytest.mark.heavy) for it in CASES])
def test_it_moves_and_survives_a_crash(tmp_path, name):
    made, changed = CASES[name]
    check_beside_plain([with_library(tmp_path, LIBRARY), made, MOVE, changed, MOVE, "print(it)", CRASH, "print(it)"])


@pytest.mark.heavy
def test_a_process_that_has_loaded_one_needs_no_check_to_leave_out_the_hook(tmp_path):
    check_beside_plain([with_library(tmp_path, LIBRARY), "it = lib.Rounds(0.5)", MOVE, "new = lib.Rounds(2.5)", CRASH, "print(new)"])


@pytest.mark.heavy
def test_a_value_that_has_passed_without_its_hook_is_tried_again_with_it(tmp_path):
    made = "it = lib.Rounds(0.5)"
    check_beside_plain([with_library(tmp_path, LIBRARY), made, MOVE, "del it", CRASH, "1", CRASH, "1", CRASH, made, MOVE, "print(it)"])


@pytest.mark.heavy
def test_a_hook_with_a_reason_stays_and_its_wrong_copy_is_pinned(tmp_path):
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, LIBRARY), "a, b, c, d = lib.Address(0.5), lib.Buckets(0.5), lib.Connected(0.5), lib.shared()")
        session.run("d._value = 1; e, f = lib.Reopens(0.5), lib.Enrols(0.5)")
        session.move()
        assert session.pinned() == ["a", "b", "c", "d", "e", "f"]


def test_a_hook_that_copies_a_named_part_is_left_out(tmp_path):
    """The part has hooks of its own, and a hash as tensors have."""
    source = """
import numpy
class Column(numpy.ndarray):
    def __hash__(self): return id(self)
    def __reduce__(self): return super().__reduce__()
class Table:
    def __init__(self): self.column = numpy.zeros(2).view(Column)
    def __setstate__(self, state): self.column = state['column'].copy()
"""
    check_beside_plain([with_library(tmp_path, source), "table = lib.Table(); part = table.column", MOVE, "part[0] = 1; table.column"])


def test_a_value_with_a_setter_stays_the_part_of_its_holder(tmp_path):
    source = """
class Range:
    def __init__(self, text): self.text, self._wide = text, False
    def __eq__(self, other): return self.text == other.text
    def __hash__(self): return hash(self.text)
    wide = property(lambda self: self._wide, lambda self, it: setattr(self, "_wide", it))
class Need:
    def __init__(self, text): self.range = Range(text)
    def __reduce__(self): return Need, (self.range.text,)
"""
    made = "need = lib.Need('a'); part = need.range"
    check_beside_plain([with_library(tmp_path, source), made, MOVE, "part.wide = True; need.range.wide", CRASH, "need.range is part"])
