"""Wrappers of compiled code keep their state behind a handle, which is never copied or compared in place of that state."""

from __future__ import annotations

import pytest
from beside import with_library
from moving import moving

# SWIG makes the class of its pointers in this way, in a module without a file.
LIBRARY = """
import ctypes as c, os, pathlib, random, sys, types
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

_libc = c.CDLL(None); _libc.calloc.restype = c.c_size_t
_table = (c.c_long * 99999).from_address(_libc.calloc(99999, 8))

class ByAddress(Sum):
    def __init__(self): self.at = _libc.calloc(1, 8)
    def add(self, number):
        memory = c.c_long.from_address(self.at)
        memory.value += number
        return memory.value

class ByIndex(ByAddress):
    def __init__(self): self.index = _table[0] = _table[0] + 1
    at = property(lambda self: c.addressof(_table) + 8 * self.index)

class ByCall(ByIndex):
    def __reduce__(self): return ByCall, (), self.__getstate__()

class Late(ByAddress):
    def __init__(self): self.version, self.at = 1, None
    def add(self, number):
        self.at = self.at or (number and _libc.calloc(1, 8)) or None
        return super().add(number) if self.at else 0
    def __getstate__(self): return {'this': self.add(0), 'version': self.version}

class ByText(ByAddress):
    def __init__(self): self.key = hex(_libc.calloc(1, 8))
    at = property(lambda self: int(self.key, 16))

class ByName(ByAddress):
    def __init__(self): self.name = f'slot {random.SystemRandom().randrange(1, 99999)}'
    at = property(lambda self: c.addressof(_table) + 8 * int(self.name[5:]))

class ByBytes(ByAddress):
    def __init__(self): self.key = _libc.calloc(1, 8).to_bytes(8, 'little')
    at = property(lambda self: int.from_bytes(self.key, 'little'))

class ByFile:
    def __init__(self): self.__setstate__({'content': b'0'})
    def add(self, number):
        (file := pathlib.Path(self.path)).write_text(str(total := int(file.read_text()) + number))
        return total
    def __getstate__(self): return {**vars(self), 'content': pathlib.Path(self.path).read_bytes()}
    def __setstate__(self, state):
        self.path = os.urandom(8).hex()
        pathlib.Path(self.path).write_bytes(state['content'])

class Passed(ByIndex):
    def __getstate__(self): return {**vars(self), 'this': self.add(0)}

class ByPosition(ByIndex):
    def __getstate__(self): return self.index, self.add(0)
    def __setstate__(self, state): self.__init__(); self.add(state[1])

class Rare(Late):
    def __setstate__(self, state): self.__init__(); self.add(1); self.add(-1); self.add(state['this'])

def among_unused():
    (used := Rare()).add(1); used.add(-1)
    return types.SimpleNamespace(first=Rare(), add=used.add, last=Rare())

calls = []
class Url:
    def __init__(self, text): self.scheme, self.host = text.split('://')
    def __reduce__(self): return calls.append(1) or Url, (f'{self.scheme}://{self.host}',)

class Named:
    def __init__(self, name): self.name, self.count, self.items = name, 1, [1, 2]
    def __getstate__(self): return calls.append(1) or (self.name, self.count, self.items)
    def __setstate__(self, state): self.name, self.count, self.items = state

class Packed(Named):
    def __getstate__(self): return calls.append(1) or (self.name, self.count, bytes(self.items))
"""
WRAPPERS = "Sum ByAddress ByIndex ByCall Late ByText ByBytes ByFile Passed ByPosition among_unused".split()


@pytest.mark.parametrize("neighbours", [0, 100, 900, 5000])
def test_a_change_behind_a_handle_is_safe_at_the_reply(tmp_path, neighbours):
    """Each wrapper is in a group of its own, whose seal no other one breaks."""
    made = "\n".join(["class A: pass", *(f"{it} = [lib.{it}(), *(A() for _ in range({neighbours}))]" for it in WRAPPERS)])
    read, change = (f"[it[0].add({number}) for it in ({', '.join(WRAPPERS)})]" for number in (0, 5))
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), made)
        for total in 10, 20:
            session.run(read, read, change, read, read, change)
            session.crash()
            assert session.run(read) == str([total] * len(WRAPPERS))
            session.move()
        assert session.pinned() == []


@pytest.mark.parametrize("cls", ["Sum", "ByAddress", "ByIndex", "ByText", "Passed"])
def test_a_change_among_many_wrappers_is_safe_in_a_process_that_has_only_loaded_them(tmp_path, cls):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), f"many = [lib.{cls}() for _ in range(2000)]")
        for _ in range(2):
            session.run("many[1500].add(5)")
            session.crash()
        assert session.run("many[1500].add(0)") == "10"


def test_a_hook_that_only_passes_or_converts_attributes_is_not_called_for_a_read(tmp_path):
    made = "it = [cls('a://b') for cls in (lib.Url, lib.Named, lib.Packed) for _ in range(100)]"
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), made, "len(it)", "len(it)", "before = len(lib.calls)", "len(it)")
        assert session.run("len(lib.calls) - before") == "0"


@pytest.mark.parametrize("cls", ["ByName", "ByBytes", "ByFile"])
def test_a_copy_with_another_text_as_its_handle_gets_no_second_try_without_hooks(tmp_path, cls):
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, LIBRARY), f"it = lib.{cls}(); it.add(5)")
        session.move()
        session.run("pass")
        assert session.pinned() == ["it"] and "NB0905: variable 'it'" in session.notices[0]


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


OWNERS = """
class _Memory:
    def __init__(self): self._ptr = _libc.calloc(1, 8)
    def __del__(self): self._ptr = None

class Index(ByAddress):
    def __init__(self): self.options, self.memory = ['fast'], _Memory()
    at = property(lambda self: self.memory._ptr)
    def __getstate__(self): return {'options': self.options}
    def __setstate__(self, state): self.options, self.memory = state['options'], _Memory()

class Direct(ByAddress):
    def __init__(self): self.handle = c.c_void_p(_libc.calloc(1, 8))
    at = property(lambda self: self.handle.value)
    def __reduce__(self): return Direct, ()
    def __del__(self): self.handle = None

class Mesh:
    def __init__(self): self._cache = {'tree': Index()}
    def add(self, number): return self._cache['tree'].add(number)

class Saved(Index):
    def __getstate__(self): return {'options': self.options, 'total': self.add(0)}
    def __setstate__(self, state): super().__setstate__(state); self.add(state['total'])
"""


@pytest.mark.parametrize("owner", ["Index", "Direct", "Mesh"])
def test_an_object_whose_hook_drops_its_memory_is_pinned(tmp_path, owner):
    """An index of rtree comes back empty from its own pickle, also where trimesh has cached it."""
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, LIBRARY + OWNERS), f"x, saved = lib.{owner}(), lib.Saved()", "x.add(5), saved.add(5)")
        session.move()
        assert session.pinned() == ["x"] and "owns something in compiled code" in session.notices[0]
        assert session.run("saved.add(1)") == "6"
        session.move()
        assert session.run("x.add(1)") == "6"


@pytest.mark.parametrize("made", ["lib.Bare()", "[1, {'a': lib.Bare().this}]", "lib.Bare().this", "lib.Bare().add", "lib._Pointer"])
def test_a_class_without_a_module_is_like_any_other(tmp_path, made):
    """Older versions of SWIG give their classes no module."""
    source = LIBRARY.replace("runtime_data.Pointer", "Pointer") + "\nvariables, options = _Pointer(), {'a': 1}\nshared = Bare()"
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, source), f"x = {made}; total = lib.Sum(); total.add(2)", "lib.options['a'] = 2; print(x)")
        session.move()
        assert session.run("total.add(1), lib.options") == "(3, {'a': 2})"
        assert session.pinned() == ["x"] and ["NB0904" in it for it in session.notices] == [False], session.notices


FREEING = """
import ctypes, os, weakref
_libc = ctypes.CDLL(None); _libc.malloc.restype = ctypes.c_size_t
def _free(address): _libc.free(ctypes.c_void_p(address))
class Random:
    def __init__(self): self._generator = _libc.malloc(64)
    def __del__(self): _free(self._generator)
class Finalized:
    def __init__(self): self._generator = _libc.malloc(64); self._finalizer = weakref.finalize(self, _free, self._generator)
class ByKeyword:
    def __init__(self): self.at = _libc.malloc(64); weakref.finalize(self, _free, address=self.at)
_states = {}
def _state():
    if 0 not in _states: _states[0] = Finalized()
    return _states[0]
def seed(number): _state()._seed = number
class Tidy:
    def __init__(self): self.size, self.process = 1 << 40, os.getpid(); weakref.finalize(self, str, self.process)
    def __del__(self): self.size > 0 and str(self.process)
"""


@pytest.mark.parametrize("owner", ["lib.Random", "lib.Finalized", "lib.ByKeyword", "Derived"])
def test_a_large_number_that_a_destructor_passes_on_is_an_address_whatever_its_name(tmp_path, owner):
    with moving() as session:
        session.run(with_library(tmp_path, FREEING), "class Derived(lib.Finalized): pass")
        session.run(f"random, other, tidy = {owner}(), {owner}(), lib.Tidy()")
        assert session.pinned() == ["other", "random"] and "owns something in compiled code" in session.notices[0]


def test_a_library_that_keeps_such_an_owner_is_pinned(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, FREEING), "lib.seed(1)")
        session.move()
        assert session.pinned() == ["lib.*"]
