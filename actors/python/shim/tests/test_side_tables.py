"""A library's object keeps the data that its class has for it in a table beside it."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_cliffs import follow

DESCRIPTOR = """
import weakref
class Field:
    def __init__(self): self.values = TABLE()
    def __get__(self, it, cls):
        if it not in self.values: self.values[it] = []
        return self.values[it]
    def __set__(self, it, value): self.values[it] = value
class Item:
    data = Field()
"""
WEAK = DESCRIPTOR.replace("TABLE", "weakref.WeakKeyDictionary")
PRIVATE = """
import weakref
_private = weakref.WeakKeyDictionary()
class Item:
    __slots__ = "__weakref__",
    def __init__(self): _private[self] = []
    data = property(lambda self: _private[self], lambda self, value: _private.update({self: value}))
"""
OF_CLASS = """
import weakref
class Item:
    _all = weakref.WeakKeyDictionary()
    data = property(lambda self: self._all.setdefault(self, []), lambda self, value: self._all.update({self: value}))
    def __reduce__(self): return type(self), ()
"""
CLOSURE = """
import weakref
def field():
    values = weakref.WeakKeyDictionary()
    return property(lambda self: values.setdefault(self, []), lambda self, value: values.update({self: value}))
class Item:
    data = field()
"""
BY_HELPER = """
import weakref
class Registry:
    def __init__(self): self.values = weakref.WeakKeyDictionary()
_registry = Registry()
def _private(it): return _registry.values.setdefault(it, {"data": []})
class Item:
    def __hash__(self): return id(self)
    data = property(lambda self: _private(self)["data"], lambda self, value: _private(self).update(data=value))
"""
ONE, MANY = "x = [lib.Item(), lib.Item()]", "x = [lib.Item() for _ in range(3000)]"
DERIVED = "class Mine(lib.Item): pass\nx = [Mine() for _ in range(300)]"
CASES = {
    "a descriptor": (WEAK, ONE),
    "a descriptor with a plain table": (DESCRIPTOR.replace("TABLE", "dict"), ONE),
    "a table of the module, and thousands": (PRIVATE, MANY),
    "a table of the class, a hook, and a derived class": (OF_CLASS, DERIVED),
    "a table in a closure": (CLOSURE, ONE),
    "a table of a global object, a helper, and a hash": (BY_HELPER, ONE),
    "a descriptor and a derived class": (WEAK, DERIVED),
    "thousands of errors": (WEAK, "class Mine(KeyError, lib.Item): pass\nx = [Mine() for _ in range(3000)]"),
}


@pytest.mark.parametrize("source, make", CASES.values(), ids=CASES)
def test_an_entry_travels_as_an_attribute_does(tmp_path, source, make):
    change, show = "x[0].data.append(len(own)); own.append(1)", "print(x[0].data, x[1].data[0] is own, x[1].data[1] is x[0], own)"
    cells = [make, "len(x)", "own = []; x[1].data = own, x[0]", follow, change, MOVE, show, change, CRASH, show]
    check_beside_plain([with_library(tmp_path, source), *cells, "x[0].data.append(7)", CRASH, show])


def test_an_entry_ends_with_its_object_in_each_process(tmp_path):
    count = "import gc; gc.collect(); print(len(lib._private))"
    check_beside_plain([with_library(tmp_path, PRIVATE), ONE, MOVE, "x[0].data = [1]", MOVE, "del x[1]", MOVE, count, MOVE, count])


@pytest.mark.parametrize("name, pinned", [("values", ["x"]), ("cache", [])])
def test_an_entry_that_cannot_travel_pins_its_variable_unless_it_is_in_a_cache(tmp_path, name, pinned):
    with moving() as session:
        session.run(with_library(tmp_path, PRIVATE.replace("_private", f"_{name}")), ONE, "import hashlib; x[0].data.append(hashlib.md5())")
        assert session.pinned() == pinned


INSTANCES = """
import dataclasses, weakref
_all, _frozen, _by_id = weakref.WeakSet(), weakref.WeakSet(), weakref.WeakValueDictionary()
class Item:
    def __init__(self, size): self.size, self.cycle = size, self; _all.add(self)
@dataclasses.dataclass
class Record:
    size: int
    def __post_init__(self): _by_id[id(self)] = self
class Plain:
    def freeze(self): _frozen.add(self)
    def thaw(self): _frozen.discard(self)
    def is_frozen(self): return self in _frozen
def sizes(): return sorted(it.size for it in (*_all, *_by_id.values()))
def double():
    for it in (*_all, *_by_id.values()): it.size *= 2
"""


@pytest.mark.parametrize("cls", ["Item", "Record"])
def test_a_registry_has_each_living_instance_once(tmp_path, cls):
    start = [with_library(tmp_path, INSTANCES), f"import gc; gc.disable(); x, y = lib.{cls}(1), lib.{cls}(2)"]
    changes = [MOVE, "lib.sizes()", "x.size = 5", MOVE, "lib.sizes()", "del y; gc.collect();", MOVE, "lib.sizes()"]
    check_beside_plain([*start, *changes, "lib.double()", CRASH, "lib.sizes(), x.size"])


@pytest.mark.parametrize("count", [3, 200, 3000])
def test_a_first_entry_is_found_among_objects_that_the_scanner_has_read(tmp_path, count):
    show = "[at for at, it in enumerate(x) if it.is_frozen()]"
    start = [with_library(tmp_path, INSTANCES), f"x = [lib.Plain() for _ in range({count})]", show, show, follow]
    check_beside_plain([*start, "x[2].freeze()", CRASH, show, "x[2].thaw()", MOVE, show, "x[1].freeze()", MOVE, show])


def test_a_table_without_instances_leaves_their_class_to_the_scanner(tmp_path):
    asking = "from nbos_kernel.internal.objects.layouts import to_copy; print(to_copy(lib.Plain).sort.name)"
    with moving() as session:
        assert session.run(with_library(tmp_path, INSTANCES), "x = lib.Plain(), lib.Item(1)", asking) == "INSTANCE"
        assert session.run("x[0].freeze()", asking) == "OTHER"
