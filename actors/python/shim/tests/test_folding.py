"""An instance with a dictionary is slower than one without, so nbos leaves none where a plain kernel has none."""

import gc
import random
import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library

from nbos_kernel.internal.objects import layouts, scanner
from nbos_kernel.internal.objects.heap import rules
from nbos_kernel.objects.singletons import Singletons

pytestmark = pytest.mark.skipif(sys.version_info < (3, 11), reason="every instance has a dictionary")

CLASSES = """
import dataclasses, gc
class Plain:
    def __init__(self, n): self.first, self.second, self.third = n, [n], None
class Derived(Plain):
    def __init__(self, n): super().__init__(n); self.fourth = Plain(n)
class Hashed(Plain):
    def __hash__(self): return 1
class Made(Plain):
    def __new__(cls, n): return object.__new__(cls)
@dataclasses.dataclass
class Record:
    first: int
    second: str = "a"
    third: float = 0.5
def with_dict(items): return sorted({type(it).__name__ for it in items if dict in map(type, gc.get_referents(it))})
KINDS = Plain, Derived, Hashed, Made, Record
"""


@pytest.mark.parametrize("count", [1, 100, 3000])
def test_instances_get_no_dictionary(count):
    made, changed = f"items = [cls(n) for n in range({count}) for cls in KINDS]", "for it in items: it.first += 1"
    shown = "with_dict(items), with_dict(cls(0) for cls in KINDS), sum(it.first for it in items)"
    check_beside_plain([CLASSES, made, shown, changed, shown, MOVE, shown, changed, MOVE, shown, changed, CRASH, shown, shown])


@pytest.mark.parametrize("count", [1, 3000])
def test_a_dictionary_that_the_notebook_has_stays_that_of_its_instance(count):
    made, shown = f"items = [Plain(n) for n in range({count})]", "own['first'] += 1; items[0].first, own is vars(items[0])"
    check_beside_plain([CLASSES, made, "items[0].first", "own = vars(items[0])", shown, CRASH, shown, MOVE, shown])


def test_instances_are_found_in_every_holder():
    made = """
import collections, numpy, queue
class Registry: all = [Plain(0)]
def default(it=Plain(0)): return it
inner, jobs = (lambda it: lambda: it)(Plain(0)), queue.Queue()
jobs.put(Plain(0))
small, large = (numpy.array([Plain(n) for n in range(count)]) for count in (9, 3000))
line = collections.deque(map(Plain, range(3000)))
"""
    shown = "[with_dict(it) for it in (Registry.all, [default()], [inner()], jobs.queue, small, large, line)]"
    check_beside_plain([CLASSES, made, shown, lambda it: it.manifest.barrier(it.here), shown, CRASH, shown])


def test_instances_of_a_library_get_no_dictionary(tmp_path):
    made, shown = "items = [lib.Derived(1), lib.Record(2)]", "items[0].first += 1; lib.with_dict([*items, items[0].fourth])"
    check_beside_plain([with_library(tmp_path, CLASSES), made, shown, shown, CRASH, shown])


def test_python_speeds_up_the_same_instructions():
    made = """
import dis
class Counter:
    def __init__(self): self.count = 0
    def add(self, step=1): self.count += step
    @property
    def value(self): return self.count
def use(): counter.add(), counter.add(2), counter.value, Counter()
counter = Counter()
"""
    shown = "for _ in range(5000): use()\n[it.opname for code in (use, Counter.add) for it in dis.get_instructions(code, adaptive=True)]"
    check_beside_plain([made, shown, shown, CRASH, shown])


def test_a_load_leaves_alone_what_a_class_gives_for_its_dictionary():
    made = "class Odd:\n    shared = {'a': 1}\n    __dict__ = property(lambda self: self.shared)\n    def set(self): self.b = 2"
    check_beside_plain([made, CRASH, "Odd.shared"])


def signature(it):
    return scanner.call(b"fingerprint", rules(layouts.to_compare, Singletons(), [], lambda: None), [it], list, [], False, [], [])


def change(rng, it, model, classes, value):
    name, way = rng.choice("abcdefg") if rng.random() < 0.9 else f"n{rng.randrange(40)}", rng.randrange(30)
    if way < 10:
        setattr(it, name, value)
        model[name] = value
    elif way < 15:
        vars(it)[name] = model[name] = value
    elif way < 20 and name in model:
        delattr(it, name)
        del model[name]
    elif way < 24:
        assert vars(it).pop(name, None) is model.pop(name, None)
    elif way == 24:
        it.__class__ = rng.choice(classes)
    elif way == 25:
        it.__dict__ = vars(it).copy()
    elif way == 26:
        vars(it).clear(), model.clear()


def test_random_instances_are_the_same_with_and_without_a_dictionary():
    values, folded = [[n] for n in range(9)], 0
    before = list(map(sys.getrefcount, values))
    for seed in range(60):
        rng, classes = random.Random(seed), [type("Some", (), {}), type("Other", (), {})]
        for _ in range(40):
            it, model = rng.choice(classes)(), {}
            for _ in range(10):
                change(rng, it, model, classes, rng.choice(values))
                inline = signature(it)
                assert list(vars(it).items()) == list(model.items()), seed
                assert signature(it) == inline, seed
                folded += dict not in map(type, gc.get_referents(scanner.fold(it)))
                assert all(getattr(it, name) is value for name, value in model.items()), seed
    del it, model
    assert list(map(sys.getrefcount, values)) == before
    assert folded > 8000
