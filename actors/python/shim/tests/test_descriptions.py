"""A description does little work between two looks for a request, because a cell that arrives waits for that work."""

from __future__ import annotations

import collections
import random

import pytest
from test_check import checked, rest, unchecked

from nbos_kernel.internal.audit import comparison
from nbos_kernel.internal.audit.description import Describer

LONG = 300_000


class Node:
    def __init__(self, number, world):
        self.number, self.world, self.near = number, world, set()

    def __repr__(self):
        pytest.fail("a plain kernel would not call this")


class Slotted:
    __slots__ = ("number", "world")
    __module__ = "__main__"
    __repr__ = Node.__repr__


def described(value):
    return Describer({"it": value}, {}, is_outline=False).describe(["it"], lambda: None)


def world(size, order):
    nodes = []
    nodes += [Node(it, nodes) for it in range(size)]
    for number in order:
        nodes[number].near.update(nodes[(number + step) % size] for step in range(1, 9))
    return {nodes[it] for it in order}


def test_a_set_of_objects_that_share_their_world_takes_a_few_steps_for_each(monkeypatch):
    steps, usual = iter(range(500 * 300)), Describer.shape

    def shape(*arguments):
        return usual(*arguments) if next(steps, None) is not None else pytest.fail("the steps grow faster than the set")

    monkeypatch.setattr(Describer, "shape", shape)
    assert len(described(world(500, range(500))).nodes[0].below) == 500


def test_equal_sets_have_equal_descriptions_in_any_order():
    order = random.Random(1).sample(range(200), 200)
    assert described(world(200, order)) == described(world(200, range(200)))
    assert described(world(200, order)) != described(world(199, range(199)))


def test_the_order_of_elements_does_not_depend_on_a_cache_that_they_share():
    def numbers(cache):
        items = [Node(100 + it, None) for it in range(50)]
        for it in items:
            it.cache = cache
        nodes = described({(it, None) for it in items}).nodes
        return [nodes[nodes[it].below["[0]"]].below[".number"] for it in nodes[0].below.values()]

    assert numbers(["a" * 1000]) == numbers(["b" * 1000])


def test_elements_with_slots_are_ordered_by_them():
    items = [Slotted() for _ in range(50)]
    for number, it in enumerate(items):
        it.number, it.world = 100 + number, items
    nodes = described(set(items)).nodes
    assert [nodes[it].below[".number"] for it in nodes[0].below.values()] == [str(it.number) for it in items]


@pytest.mark.parametrize(
    "make",
    [
        collections.Counter,
        collections.deque,
        collections.OrderedDict.fromkeys,
        lambda items: collections.defaultdict(list, dict.fromkeys(items)),
        type("Rows", (list,), {}),
        type("Members", (set,), {}),
        type("Table", (dict,), {}).fromkeys,
    ],
)
def test_only_the_beginning_of_a_long_container_is_read(make):
    made, usual = [], Describer._look

    class Counting(Describer):
        def _look(self, *arguments):
            made.append(len((found := usual(self, *arguments))[1]))
            return found

    Counting({"it": make(range(LONG))}, {}, is_outline=False).describe(["it"], lambda: None)
    assert 0 < sum(made) < LONG / 10


def test_the_resting_kernel_starts_no_collection(tmp_path):
    with checked(tmp_path) as session:
        session.run("import gc; gc.collect(); runs = lambda: gc.get_stats()[1]['collections']")
        session.run("rows = shady.Detaches([[n] for n in range(9000)]); gc.collect(); before = runs()")
        assert unchecked(session) == ["rows"]
        rest(session)
        assert session.run("runs() - before") == "0"


class Message:
    """Stands for a compiled object, which has no attributes."""

    __slots__ = ()
    size = 0

    def __reduce__(self):
        return Message, (), {"serialized": bytes(self.size)}

    def __repr__(self):
        return "message"


@pytest.mark.parametrize(("size", "shown"), [(1000, "'message'"), (2 << 20, None)])
def test_a_large_compiled_object_is_not_printed(monkeypatch, size, shown):
    monkeypatch.setattr(Message, "size", size)
    assert described(Message()).nodes[0].below.get("<repr>") == shown


@pytest.mark.parametrize(("copy", "is_steady", "differs"), [(1, True, False), (2, True, True), (2, False, False)])
def test_the_hooks_of_a_compiled_class_get_a_trial_only_after_a_difference(monkeypatch, copy, is_steady, differs):
    tried = []
    monkeypatch.setattr(comparison, "_is_steady", lambda it: tried.append(it) or is_steady)
    here, there = ({"x": [enumerate([0], number), 0]} for number in (1, copy))
    description = Describer(here, {}, is_outline=False).describe(here, lambda: None)
    found = comparison.Comparison(description, Describer(there, {}, is_outline=False), there).differences()
    assert ("x" in found, len(tried)) == (differs, copy != 1)
    there["x"][1] = 5
    assert "x" in comparison.Comparison(description, Describer(there, {}, is_outline=False), there).differences()
