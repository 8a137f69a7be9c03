"""A number from `id` still belongs to its object in another process."""

from __future__ import annotations

import pytest
from beside import CRASH, MOVE, check_beside_plain, complaints, with_library
from moving import moving

NODE = "class Node:\n    seen = {}\n    def __init__(self): self.key = id(self); Node.seen[id(self)] = len(Node.seen)\n"
MEMO = "def counter():\n    ranks = {}\n    return lambda it: ranks.setdefault(id(it), len(ranks))\n"
CASES = {
    "number": ("a = [1]; before = id(a)", "a.append(2); before == id(a)"),
    "tuple": ("pair = ([], 2); key = id(pair)", "key == id(pair)"),
    "keys": ("rows = [{'a': 1}, {'a': 1}]; index = {id(it): at for at, it in enumerate(rows)}", "[index[id(it)] for it in rows]"),
    "pairs": ("u, v = set(), set(); edges = {(id(u), id(v)): 3}", "edges[id(u), id(v)]"),
    "attributes": (NODE + "nodes = [Node(), Node()]", "nodes.append(Node()); [(it.key == id(it), Node.seen[id(it)]) for it in nodes]"),
    "closure": (MEMO + "rank = counter(); p, q = [], []; rank(p), rank(q)", "rank(q), rank(p)"),
    "many": ("many = [{'n': it} for it in range(5000)]; at = {id(it): it['n'] for it in many}", "sum(at[id(it)] for it in many)"),
    "few of many": ("lots = [[it] for it in range(5000)]; marks = {id(lots[7]), id(lots[4000])}", "[it for it in lots if id(it) in marks]"),
    "whole": ("big = [[it] for it in range(5000)]; of_big = id(big)", "big[5].append(0); of_big == id(big), big[5]"),
    "data": ("numbers = [1 << 47, 140_000_000_000_000]", "numbers"),
}


def test_numbers_follow_their_objects():
    made, asked = zip(*CASES.values())
    check_beside_plain([*made, MOVE, *asked, CRASH, *asked, MOVE, *asked])


@pytest.mark.parametrize(
    "store,read", [("json.dumps", "json.loads"), ("pickle.dumps", "pickle.loads"), ("np.array", "list"), ("pd.Series", "list")]
)
def test_numbers_that_are_stored_as_labels_still_find_their_entries(store, read):
    made = f"import json, pickle, numpy as np, pandas as pd; table = {{id(it): it for it in ([1], [2])}}; labels = {store}(list(table))"
    asked = f"[table[it] for it in {read}(labels)]"
    check_beside_plain([made, MOVE, asked, CRASH, asked])


@pytest.mark.parametrize(
    "made,asked",
    [
        ("seen = {id(a)}; text = f'made {id(a)}'", "id(a) in seen"),
        ("seen = {f'node{id(a)}': 1}\ndef has(it): return f'node{id(it)}' in seen", "has(a)"),
        ("seen = [hex(id(a))]", "hex(id(a)) in seen"),
        ("import pandas as pd; seen = pd.DataFrame({'n': [1], 'at': [id(a)]})", "(seen['at'] == id(a)).any()"),
    ],
)
def test_numbers_that_could_not_follow_are_told_once_when_they_meet_new_ones(made, asked):
    with moving() as session:
        session.run("a = [1]; shown = repr(object())", made, asked)
        session.crash()
        session.run("len(seen)", "id(a), shown")
        assert complaints(session) == []
        session.run(asked, asked)
        (notice,) = complaints(session)
        assert "NB0905: 'seen' seems to have numbers from id()" in notice


def test_the_check_of_copies_accepts_new_numbers(tmp_path):
    library = with_library(tmp_path, "class Node:\n    def __getstate__(self): return {}")
    made = "nodes = [lib.Node(), lib.Node()]; ranks = {id(it): at for at, it in enumerate(nodes)}; seen = set(ranks); first = id(nodes[0])"
    check_beside_plain([library, made, MOVE, "[(ranks[id(it)], id(it) in seen, id(it) == first) for it in nodes]"])


def test_a_cell_without_id_can_pass_a_number_on():
    check_beside_plain(["a = []; keys = [id(a)]", CRASH, "key = keys.pop()", CRASH, "a.append(1)", MOVE, "key == id(a)"])


def test_a_number_does_not_keep_its_object_alive():
    made = "import weakref\nclass A: pass\na = A(); key = id(a)"
    check_beside_plain([made, MOVE, "ref = weakref.ref(a); del a; ref() is None", MOVE, "type(key)"])


def test_a_number_brings_no_object_of_nbos_along():
    with moving() as session:
        number = session.run("key = id(get_ipython().kernel._state.costs); key")
        session.move()
        assert session.run("key") == number


def test_the_number_of_a_pinned_object_is_not_pinned():
    with moving() as session:
        number = session.run("import socket; line = socket.socket(); key = id(line); key")
        assert session.pinned() == ["line"]
        session.move()
        assert session.run("key") == number
        session.move()
        assert session.run("key == id(line), line.fileno() > 0") == "(True, True)"


@pytest.mark.heavy
def test_fine_tuning_finds_the_parameters_of_the_head():
    made = "from torch import nn; model = nn.Sequential(nn.Linear(2, 2), nn.Linear(2, 1)); head = list(map(id, model[1].parameters()))"
    named = "names = {id(it): name for name, it in model.named_parameters()}"
    asked = "[names[id(it)] for it in model.parameters() if id(it) not in head]"
    check_beside_plain([made, named, MOVE, asked, CRASH, asked])


TABLES = """
import collections, weakref
class Ordered:
    def __init__(self, *items): self.items = {id(it): it for it in items}
    def __contains__(self, it): return id(it) in self.items
class Ticket:
    def __init__(self, it): self.number = id(it)
class Unknown:
    def __init__(self): self.number = id(self)
    def __hash__(self): return self.number
class Problem:
    def __init__(self, *unknowns): self.table, self.terms = {it.number: it for it in unknowns}, dict.fromkeys(unknowns, 1)
    def __getstate__(self): return list(self.table.values()), self.terms
    def __setstate__(self, state): self.table, self.terms = {it.number: it for it in state[0]}, state[1]
class Slotted:
    __slots__ = ("items",)
    def __init__(self, *items): self.items = collections.OrderedDict((id(it), it) for it in items)
    def __getstate__(self): return {name: getattr(self, name) for name in self.__slots__}
    def __setstate__(self, state): [setattr(self, *it) for it in state.items()]
class Signal:
    def __init__(self): self.senders, self.receivers = {}, collections.defaultdict(list, {0: []})
    def connect(self, receiver, sender): self.senders[id(sender)] = weakref.ref(sender); self.receivers[id(sender)].append(receiver)
    def send(self, sender): return [it() for it in self.receivers[id(sender)]]
"""
OF_LIBRARY = {
    "table": ("a, b = [], []; x = lib.Ordered(a)", "a in x, b in x"),
    "number beside it": ("a = [1]; x = lib.Ordered(a); ticket = lib.Ticket(a)", "x.items[ticket.number]"),
    "weak table": ("class Own: pass\na = Own(); x = {'on': [lib.Signal()]}; x['on'][0].connect(lambda: 1, a)", "x['on'][0].send(a)"),
    "memo": ("import copy; a, x = [[1], [2]], {}; twin = copy.deepcopy(a, x)", "copy.deepcopy(a[0], x) is twin[0]"),
    "stored numbers": ("a = lib.Unknown(); x = lib.Problem(a, lib.Unknown())", "x.table[id(a)] is a, x.terms[a]"),
    "passed on by a hook": ("a = [1]; x = lib.Slotted(a, [2])", "x.items[id(a)] is a"),
    "many": ("rows = [[it] for it in range(3000)]; x = lib.Ordered(*rows[::2])", "rows.append([]); sum(it in x for it in rows)"),
}


@pytest.mark.parametrize("case", OF_LIBRARY)
def test_the_table_of_a_library_finds_its_objects(case, tmp_path):
    made, asked = OF_LIBRARY[case]
    check_beside_plain([with_library(tmp_path, TABLES), made, CRASH, asked, MOVE, asked, MOVE, asked])


def test_a_library_without_such_a_table_keeps_its_numbers(tmp_path):
    named = "class Plot:\n    def __init__(self): self.number = id(self); self.label = f'plot {self.number}'"
    check_beside_plain([with_library(tmp_path, named), "id(1); x = lib.Plot()", MOVE, "x.label == f'plot {x.number}'"])


def test_the_check_of_copies_accepts_an_ordered_table_with_new_numbers(tmp_path):
    check_beside_plain([with_library(tmp_path, TABLES), "a = [1]; x = lib.Slotted(a, [2])", MOVE, "x.items[id(a)] is a"])
