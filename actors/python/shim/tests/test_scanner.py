"""The scanner misses no change of a random graph, and what it writes loads as the same graph. Plain Python is the judge."""

from __future__ import annotations

import collections
import dataclasses
import datetime
import decimal
import gc
import math
import os
import pathlib
import pickle
import random
import struct
import sys
import threading
from contextlib import closing, nullcontext

import built_scanner  # noqa: F401
import pytest

import nbos_kernel.internal.encode.pickler  # noqa: F401 - it loads the kinds
from nbos_kernel.internal.objects import layouts, scanner
from nbos_kernel.internal.objects.heap import Heap, Scan, rules
from nbos_kernel.internal.objects.loading import load
from nbos_kernel.objects.filling import FILLING
from nbos_kernel.objects.segments import Store
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.settings import collector
from nbos_kernel.wire.chunks import Chunks

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.heavy) for seed in range(1, int(os.environ.get("SCANNER_SEEDS", "8"))))]


class Plain:
    pass


class Other:
    pass


class Slotted:
    __slots__ = ("a", "b", "c")


class Both(Slotted):
    pass


@dataclasses.dataclass(frozen=True)
class Frozen:
    a: object = None


@dataclasses.dataclass
class Keyed:
    a: object

    def __hash__(self):
        return hash(tuple(self.a))


class Hooked:
    """None of this may run in a copy."""

    __module__ = "__main__"
    __reduce__ = __setstate__ = None

    def __getattr__(self, name):
        raise AttributeError(name)


class Text(str):
    pass


class Count(int):
    pass


class Ratio(float):
    pass


class Again(Slotted):
    __slots__ = ("b",)


class Table(dict):
    update = clear = None


class Row(list):
    extend = clear = None


Pair = collections.namedtuple("Pair", "left right")
INSTANCES = (Plain, Other, Slotted, Both, Frozen, Hooked, Text, Count, Ratio, Again)
LISTS = (list, Row)
TABLES = (dict, Table, collections.defaultdict, collections.Counter)
# The scanner hands these back. A copy has the very same ones.
OUTSIDE = (len, Plain, math.nan, bytearray(3), object())
# Each pair is equal, or has one hash, or has the same bytes.
TWINS = (
    1,
    1.0,
    True,
    0,
    0.0,
    -0.0,
    False,
    None,
    -1,
    -2,
    "",
    b"",
    (),
    "ab",
    b"ab",
    "\u6261",
    "\ud800",
    255,
    256,
    1 << 16,
    1 << 31,
    -1 << 63,
)


def shape(root: object) -> list[object]:
    """All that a notebook could tell of a graph, but for the identities of values."""
    found, seen, work = [], {}, [root]
    while work:
        it = work.pop()
        kind = type(it)
        if kind is int:
            found.append(it)
        elif any(it is outside for outside in OUTSIDE):
            found.append(("outside", id(it)))
        elif kind not in (*LISTS, tuple, Pair, set, frozenset, *TABLES, *INSTANCES):
            found.append((kind, struct.pack("d", it) if kind is float else repr(it)))
        elif id(it) in seen:
            found.append(("again", seen[id(it)]))
        else:
            seen[id(it)], before = len(seen), len(work)
            if kind in TABLES:
                work += [*it, *it.values(), getattr(it, "default_factory", None)]
            elif kind in INSTANCES:
                work += [getattr(it, "__dict__", None), *(getattr(it, name, "unset") for name in Slotted.__slots__)]
            else:
                work += it
            found.append((kind, len(work) - before, kind in (Text, Count, Ratio) and repr(it)))
    return found


class Graph:
    """Only `root` holds its objects, so that removed ones are freed and their addresses come again."""

    def __init__(self, seed: int, long: int, classes: tuple[type, ...] = INSTANCES) -> None:
        self.chance, self.classes = random.Random(seed), classes
        self.root = [[], list(range(long)), dict.fromkeys(range(long), 0), set(range(long))]
        self.root[0] += [self.new(3) for _ in range(40)]

    def atom(self) -> object:
        n = self.chance.randrange(5)
        made = (n + 0.5, n + 1000, f"t{n}", f"é{n}" * 150, bytes([n]) * 300, n + (1 << 70), n + 1j, decimal.Decimal(n))
        return self.chance.choice((*made, datetime.date(2020, 1, n + 1), pathlib.PurePath(str(n)), *self.chance.sample(TWINS, 4)))

    def new(self, depth: int = 2) -> object:
        sort = self.chance.randrange(14 if depth else 6)
        if sort < 6:
            return self.pick() if sort == 0 else self.chance.choice(OUTSIDE) if sort == 1 else self.atom()
        if sort == 6:
            return self.chance.choice((set, frozenset))([self.atom(), (self.atom(), (1, self.atom()))])
        a, b = self.new(depth - 1), self.new(depth - 1)
        if sort < 9:
            made = self.chance.choice(self.classes)()
            made = Text(self.atom()) if type(made) is Text else made
            made = type(made)(self.chance.choice((0, -0.0, -1, -2, 1 << 50))) if type(made) in (Count, Ratio) else made
            object.__setattr__(made, "a", a)
            return made
        tables = ({self.atom(): a, Plain(): b}, collections.defaultdict(len, a=a), collections.Counter({1: a}))
        return self.chance.choice(([a, b], [a], Row([a]), Table(a=a), (a, b), Pair(a, b), *tables))

    def pick(self) -> object:
        it = found = self.root[self.chance.choice((0, 0, 0, 0, 1, 2, 3))]
        for _ in range(self.chance.randrange(6)):
            kind = type(it)
            if kind in INSTANCES:
                below = [getattr(it, "a", None), getattr(it, "__dict__", None)]
            else:
                below = list(it.values()) if kind in TABLES else it if kind in (*LISTS, tuple, Pair) else ()
            it = self.chance.choice(below or [None])
            found = it if type(it) in (*LISTS, set, *TABLES, *INSTANCES) else found
        return found

    def change(self) -> None:
        it, how, name = self.pick(), self.chance.randrange(4), self.chance.choice("abc")
        if type(it) is set:
            it ^= {self.atom()}
        elif type(it) in INSTANCES:
            if how == 0 and type(it) is Plain:
                it.__class__ = Other
            elif how == 1 and type(it) is not Frozen and hasattr(it, "a"):
                value = it.a
                del it.a
                setattr(it, name, value)
            else:
                object.__setattr__(it, name, self.new())
        elif not it or how == 0:
            it.insert(self.chance.randrange(len(it) + 1), self.new()) if type(it) in LISTS else it.setdefault(name, self.new())
        else:
            key = self.chance.randrange(len(it)) if type(it) in LISTS else self.chance.choice(list(it))
            if how == 1:
                value = it.pop(key)
                it.append(value) if type(it) in LISTS else it.setdefault(self.chance.choice((key, name)), value)
            elif type(it[key]) is float:
                it[key] += 1
                it[key] += 1  # the first value's address is free again
            else:
                it[key] = None
                it[key] = self.new()


class Copier:
    """Keeps the units of the last scan as a group does, and the last copy as a standby does. A missed change gives an old copy."""

    def __init__(self) -> None:
        self.chunks, self.stored, self.units = Chunks(), {}, []
        self.untouched, self.loaded, self.updates = None, None, 0
        self.threads = threading.active_count()
        self.chunks.send = lambda name, data: self.stored.update({name: bytes(data)})

    def copy(self, root: object, hook=lambda: None) -> object:
        scan = Scan(Store(self.chunks, None), Singletons(), lambda: [id(math.nan)])
        with collector.held() if threading.active_count() == self.threads else nullcontext(), closing(scan):
            tokens = [~block for block in scan.enter("root", [root]).blocks]
            scan.protect()
            hook()
            heap, number = Heap(scan, tokens, set()), scanner.met(id(root))
        self.recalled = scan.recalled
        self.units, (outside, blocks, units) = heap.units, heap.call.arguments
        scanner.call(b"keep", blocks)
        self.chunks.hold([{"key": "root", "names": [], "buffers": [it.content for it in self.units if type(it.content) is dict]}], [])
        data = [it.content if type(it.content) is bytes else b"".join(map(self.stored.get, it.content["chunks"])) for it in self.units]
        with FILLING.group([self.untouched]) as self.untouched:
            loaded = load(outside, blocks, [(content, *unit[1:]) for content, unit in zip(data, units)])
            FILLING.keep_heap()
        self.updates, self.loaded = self.updates + (loaded is self.loaded), loaded
        return loaded.node(number)


def fingerprint(root: object) -> int:
    how = rules(layouts.to_sign, Singletons(), map(id, OUTSIDE), lambda: None)
    return scanner.call(b"fingerprint", how, [root], explain, [], False, [], [])


def explain(hidden: list) -> list:
    """A new container in here could get the address of a dead node, and with it a number that counts in the fingerprint."""
    return list(map(pickle.dumps, hidden))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("long,steps", [(3, 200), (8191, 15)])
@pytest.mark.parametrize("classes", [INSTANCES, (Plain, Frozen)], ids=["slots", "updated"])
def test_no_change_of_a_random_graph_is_missed(seed: int, long: int, steps: int, classes: tuple[type, ...]) -> None:
    graph, copier = Graph(seed, long, classes), Copier()
    before = shape(graph.root)
    for step in range(steps):
        sealed = fingerprint(graph.root)
        assert fingerprint(graph.root) == sealed
        for _ in range(graph.chance.choice((1, 1, 5))):
            graph.change()
        is_sealed, now = fingerprint(graph.root) == sealed, shape(graph.root)
        assert now == before or not is_sealed, step
        assert shape(copier.copy(graph.root)) == now, step
        before = now
    assert copier.updates > 0
    units = copier.units
    copier.copy(graph.root)
    assert copier.units == units, "nothing has changed, so nothing is encoded"


@pytest.mark.parametrize("seed", SEEDS)
def test_a_thread_that_writes_during_scans_spoils_no_later_copy(seed: int) -> None:
    graph, copier, interval = Graph(seed, 20_000), Copier(), sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        for _ in range(3):
            thread = threading.Thread(target=lambda: [graph.change() for _ in range(400)])
            thread.start()
            while thread.is_alive():
                try:
                    fingerprint(graph.root)
                    copier.copy(graph.root)
                except scanner.Refused:
                    pass
            assert shape(copier.copy(graph.root)) == shape(graph.root)
    finally:
        sys.setswitchinterval(interval)


def test_a_scan_leaves_every_reference_count_as_it_was() -> None:
    record, text = Both(), "x" * 300
    record.a, record.other = text, [bytearray(1)]
    root = [record, {(text, n) for n in range(9000)}, {"r": record}]
    watched = root, *root, text, record.other, record.other[0]
    before = list(map(sys.getrefcount, watched))
    Copier().copy(root)
    fingerprint(root)
    gc.collect()  # the copier is in a cycle, and its copy has the outside object
    assert list(map(sys.getrefcount, watched)) == before


def test_depth_is_no_limit_for_lists_and_too_deep_tuples_are_refused() -> None:
    chain, nested = [], ()
    for _ in range(20_000):
        chain, nested = [(chain,)], (nested,)
    assert shape(Copier().copy(chain)) == shape(chain)
    for refused in ([nested], {Keyed({1: 2}): 2}, [{(0, Keyed({1}))}], [frozenset([Frozen(1)])], {Keyed([0] * 9000)}):
        with pytest.raises(scanner.Refused):
            Copier().copy(refused)


@pytest.mark.parametrize("count", [50, 9000])
def test_keys_that_hash_their_content_are_found_in_the_copy(count: int) -> None:
    keys = [it for n in range(count) for it in (Frozen(n), (0, Frozen(Frozen((n, "a")))), Keyed([n, Frozen(n)]))]
    root, copier = [dict.fromkeys(keys, 0), set(keys), Table.fromkeys(keys), keys], Copier()
    for step in range(3):
        root[0][keys[step]] += 1
        copy = copier.copy(root)
        assert all(key in table for table in copy[:3] for key in keys)
        assert list(map(list, copy)) == list(map(list, root)) and copy[0] == root[0]
    assert copier.updates > 0
