"""Wrappers of compiled code keep their state behind a handle, which is never copied or compared in place of that state."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

# SWIG makes the class of its pointers in this way, in a module without a file.
LIBRARY = """
import ctypes as c, sys, types
class _Spec(c.Structure):
    _fields_ = [('name', c.c_char_p), ('size', c.c_int), ('item', c.c_int), ('flags', c.c_uint), ('slots', c.c_void_p)]
_slots = (c.c_size_t * 4)(58, c.cast(c.pythonapi.PyObject_GenericGetAttr, c.c_void_p).value)
_spec = _Spec(b'runtime_data.Pointer', 32, 0, 0, c.addressof(_slots))
sys.modules['runtime_data'] = types.ModuleType('runtime_data')
_Pointer = c.PYFUNCTYPE(c.py_object, c.c_size_t)(('PyType_FromSpec', c.pythonapi))(c.addressof(_spec))

class Bare:
    def __init__(self): self.this = _Pointer()
    def add(self, number):
        memory = c.c_long.from_address(id(self.this) + 16)
        memory.value += number
        return memory.value

class Sum(Bare):
    def __getstate__(self): return {'this': self.add(0)}
    def __setstate__(self, state): self.__init__(); self.add(state['this'])
"""


@pytest.mark.parametrize("neighbours", [0, 100, 900, 5000])
def test_a_change_behind_a_handle_is_safe_at_the_reply(tmp_path, neighbours):
    made = f"class A: pass\nstore = A(); store.sum = lib.Sum(); store.rest = [A() for _ in range({neighbours})]"
    read = "store.sum.add(0)"
    check_beside_plain([with_library(tmp_path, LIBRARY), made, read, read, "store.sum.add(5)", CRASH, read, MOVE, read])


def test_a_wrapper_without_hooks_is_pinned_at_once(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "it = lib.Bare()")
        assert session.pinned() == ["it"] and "NB0901: variable 'it'" in session.notices[0]


def test_many_pinned_objects_keep_their_pins_and_hide_no_change(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "many = [lib.Bare().this for _ in range(2000)]; many += [[1]]", "len(many)")
        for change in "many[-1].append(2)", "many[700] = lib.Bare().this", "many[900], many[901] = many[901], many[900]", "del many[800]":
            session.run("len(many)")
            assert [it["names"] for it in session.attempt(change).delta["groups"] if it["names"]] == [["many"]], change
        session.run("first = many[1500]")
        session.move()
        assert session.run("len(many), many[-1], first is many[1500]") == "(2000, [1, 2], True)"
        session.move()
        assert session.run("{type(it).__name__ for it in many[:-1]}") == "{'Pointer'}"
