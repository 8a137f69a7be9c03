"""An object ends in the statement that lets it go, as in a plain kernel."""

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving

SETUP = """
import hashlib, os, select, socket, tracemalloc, weakref
import numpy as np
class Item: pass
def waiting(item):
    yield
"""
# The value of `it`, and an object that only this value holds.
HOLDERS = [
    ("socket.socket()", "it"),
    ("{'in': [socket.socket()]}", "it['in'][0]"),
    ("waiting(Item())", "it"),
    ("[Item() for _ in range(2000)]", "it[7]"),
    ("[{Item(), 1}, np.zeros(1 << 17)]", "it[1]"),
    ("np.array([Item() for _ in range(2000)])", "it[0]"),
    ("lambda item=Item(): 0", "it"),
]


@pytest.fixture(scope="module")
def session():
    with moving() as made:
        made.run(SETUP)
        yield made


@pytest.mark.parametrize("value, part", HOLDERS)
def test_del_frees_at_once(session, value, part):
    check = f"watch = weakref.ref({part}); del it; print(watch() is None)"
    assert session.run(f"it = {value}", check) == "True"
    session.run(f"it = {value}")
    session.move()
    if session.pinned():
        session.move()
    assert session.run(check) == "True"
    assert session.pinned() == []


def test_a_pinned_object_without_weak_references_ends_inside_a_function(session):
    session.run("held = [select.epoll()]")
    session.run("def drop():\n    number = held[0].fileno()\n    held.clear()\n    return os.path.lexists(f'/proc/self/fd/{number}')")
    assert "held" in session.pinned()
    assert session.run("drop()") == "False"


def test_a_pinned_object_that_a_cell_keeps_is_found_again(session):
    session.notices.clear()
    session.run("kept = [hashlib.md5(), socket.socket()]", "kept[0].update(b'a')")
    session.move()
    session.run("kept.append(1)")
    session.move()
    assert session.run("print(kept[0].digest() == hashlib.md5(b'a').digest(), kept[1].fileno() > 0); del kept") == "True True"
    assert len(session.notices) == 1


@pytest.mark.parametrize("value", ["bytes(8 << 20)", "[bytes(2 << 20) for _ in range(4)]"])
def test_the_memory_of_a_large_value_is_free_at_once(session, value):
    session.run(f"tracemalloc.start(); large = {value}")
    freed = "before = tracemalloc.get_traced_memory()[0]; del large; print(before - tracemalloc.get_traced_memory()[0]); tracemalloc.stop()"
    assert int(session.run(freed)) > 7 << 20


@pytest.mark.parametrize("later", [[], ["[1]", "[2]"]])
def test_an_output_ends_when_ipython_lets_it_go(later):
    shown = ["import weakref, numpy as np; a = np.arange(3); w = weakref.ref(a)", "a", *later, "get_ipython();"]
    check_beside_plain([*shown, "%xdel a\nprint(w())", "_ = [3]", CRASH, "print(w(), _)"])


CLASSES = [
    "class A(Base):\n    table = [1]\n    def text(self): return super().__repr__()\nmade = [A() for _ in range(3000)]",
    "class A(Base, Exception): pass\nmade = A(1)",
    "class A(Base, np.ndarray): pass\nmade = np.ones(3).view(A)",
    "class A(Base):\n    every = []\nmade = A.every; made.append(A())",
]


@pytest.mark.parametrize("moves", [0, 1, 2])
@pytest.mark.parametrize("definition", CLASSES)
def test_a_replaced_class_ends_at_a_collection_in_a_later_cell(session, definition, moves):
    session.run("import gc\nclass Base: pass", definition)
    for _ in range(moves):
        session.move()
    session.run(definition)
    assert session.run("gc.collect(); print(Base.__subclasses__() == [A])") == "True"
    session.move()
    assert session.run("gc.collect(); print(Base.__subclasses__() == [A])") == "True"
    assert session.run("del A, made", "gc.collect(); print(Base.__subclasses__())") == "[]"


@pytest.mark.heavy
def test_the_handle_of_a_hook_outlives_its_module():
    making = "import torch; models = [torch.nn.ReLU(), torch.nn.ReLU()]; handles = [it.register_forward_hook(print) for it in models]"
    removing = "for it in handles: it.remove()\nmodels[0](torch.ones(1))"
    check_beside_plain([making, MOVE, "del models[0]; handles[0].id", MOVE, CRASH, removing])
