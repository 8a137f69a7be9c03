"""One pinned object among many others, as the client that each result of an API holds."""

import random

import pytest
from beside import with_library
from moving import moving

GROUP = "get_ipython().kernel._state.groups.by_member[{!r}]"
NODES = GROUP + ".facts.nodes"
MAKING = """
import hashlib, types
client = types.SimpleNamespace(sum=hashlib.md5())
bare = [{'n': n} for n in range(5000)]
results = [types.SimpleNamespace(client=client, data=it) for it in bare]
"""


@pytest.mark.parametrize("scanner", ["", pytest.param("no-pages", marks=pytest.mark.heavy)])
def test_the_others_stay_in_the_heap_and_only_its_holders_are_pinned(scanner):
    with moving(NBOS_CHECK="on", NBOS_SCANNER=scanner) as session:
        session.run(MAKING, "results[3]", "bare[3]['n'] = -1; results[0].client.sum.update(b'a')")
        assert session.pinned() == ["client", "results"]
        assert int(session.run(NODES.format("results"))) > 10_000
        session.run("del client")
        session.move()
        assert session.run("sum(it['n'] < 0 for it in bare)") == "1"
        assert [session.touches(it) for it in ("results", "1")] == [["results"], []]
        assert "'results' (HASH) lives on host h1" in session.attempt("results[0].client.sum.digest()").evalue
        session.run("bare[4]['n'] = -2")
        assert session.pinned() == ["results"]
        session.move()
        assert session.run("results[4].data, results[9].client.sum.digest() == hashlib.md5(b'a').digest()") == "({'n': -2}, True)"
        session.crash()
        assert session.run("results[4].data is bare[4], bare[3]") == "(True, {'n': -1})"
        assert "ended with its Python process" in session.attempt("results[0].client.sum.digest()").evalue
        session.run("results[0].client.sum = None")
        assert session.pinned() == []


def test_it_ends_with_its_last_reference():
    with moving() as session:
        session.run("import socket, weakref; rows = [[n] for n in range(20_000)]; rows[5].append(socket.socket())", "str(rows[3])")
        assert session.run("(lambda it: (rows[5].clear(), it()))(weakref.ref(rows[5][1]))") == "(None, None)"
        assert session.pinned() == []


@pytest.mark.parametrize("base", ["object", "KeyError"])
def test_a_key_whose_hash_needs_it_does_not_cost_the_other_variables(base):
    with moving() as session:
        session.run(MAKING, f"class Key({base}):\n  def __hash__(self): return hash(self.sum.name)")
        session.run("key = Key(); key.sum = client.sum; results[0].table = {key: 1}")
        session.crash()
        assert session.run("bare[7]") == "{'n': 7}"


@pytest.mark.parametrize("holder", ["list", "collections.deque"])
def test_the_private_data_of_a_generator_travels_only_once_a_variable_has_it(holder):
    with moving(NBOS_CHECK="on") as session:
        session.run(f"import collections\ndef f():\n  rows = {holder}([n] for n in range(20_000))\n  yield from (0, 1, rows[5], 2, rows)")
        session.run("g = f(); next(g)", "next(g)")
        assert session.run(f"{NODES.format('g')} > 10_000, {GROUP.format('g')}.units") == "(True, [])"
        session.move()
        session.move()
        session.run("row = next(g)", "row.append(next(g))", "rows = next(g)")
        session.crash()
        assert session.run("rows[5] is row, row, len(rows)") == "(True, [5, 2], 20000)"


SEALED = """
def adder():
    target = []
    while True:
        target = (yield) or target
        target.append(1)
model = [KeyError([n]) for n in range(900)]; model.append(adder()); next(model[-1])
"""


def is_sealed(session):
    return session.run(f"{GROUP.format('model')}.seal is None") == "False"


def test_a_seal_breaks_when_its_pinned_object_takes_another_variable_or_ends():
    with moving(NBOS_CHECK="on") as session:
        session.run(SEALED, "other = [0]", "next(model[-1])")
        assert is_sealed(session) and session.pinned() == ["model"]
        session.run("model[-1].send(other)", "next(model[-1])")
        assert is_sealed(session) and "'other'" in session.run(f"{GROUP.format('model')}.names")
        session.move()
        assert session.run("len(other)") == "3"
        session.move()
        session.run("next(model[-1])", "model[-1].close()")
        assert session.pinned() == []
        session.crash()
        assert session.run("other, list(model[-1])") == "([0, 1, 1, 1], [])"


def test_a_seal_covers_what_a_hook_reads_from_a_pinned_object(tmp_path):
    source = "class Signed:\n  def __getstate__(self): return {'sum': self.sum.hexdigest()[:4]}"
    with moving() as session:
        session.run(with_library(tmp_path, source), SEALED)
        session.run("import hashlib; model[0] = lib.Signed(); model[1] = model[0].sum = hashlib.md5()", "str(model[1]);")
        assert is_sealed(session)
        session.run("model[1].update(b'a')")
        session.crash()
        assert session.run("model[0].sum") == "'0cc1'"


def test_an_object_without_weak_references_is_found_again_after_a_cell_that_only_checked_the_seal():
    with moving() as session:
        session.run(SEALED, "import hashlib; model[-1] = hashlib.md5()", "model[-1].update(b'a')")
        assert is_sealed(session)
        session.move()
        session.run("model[0] = 1")
        session.move()
        assert session.run("model[0], model[-1].hexdigest()[:4]") == "(1, '0cc1')"


def test_a_list_that_has_failed_its_check_hides_no_other_pin(tmp_path):
    source = "class Lying:\n  def __init__(self): self.n = 1\n  def __setstate__(self, state): self.n = 2"
    with moving(NBOS_CHECK="on") as session:
        session.run(with_library(tmp_path, source), MAKING, "wrong = [lib.Lying(), bare[0]]")
        session.move()
        assert session.pinned() == ["client", "results", "wrong"]


HOLDERS = [
    "[[n] for n in range(1500)]",
    "{n: [n] for n in range(1500)}",
    "collections.deque([n] for n in range(1500))",
    "np.fromiter(([n] for n in range(1500)), object)",
    "[[n] for n in range(9)]",
]
ITEMS = ["hashlib.md5()", "KeyError(hashlib.md5())", "{0}", "{0}[{1}]", "staticmethod({0}[{1}])", "None"]


@pytest.mark.parametrize("seed", [0, *(pytest.param(it, marks=pytest.mark.heavy) for it in range(1, 5))])
def test_the_same_variables_are_pinned_as_without_the_scanner(seed):
    pick = random.Random(seed).choice
    cells = ["import collections, hashlib, numpy as np", *(f"{name} = {pick(HOLDERS)}" for name in "abcde")]
    cells += [f"{pick('abcde')}[{pick('01')}][0] = {pick(ITEMS).format(pick('abcde'), pick('01'))}" for _ in range(25)]
    with moving() as scanned, moving(NBOS_SCANNER="off") as walked:
        for cell in cells:
            moves = pick([True, False, False])
            for session in (scanned, walked):
                session.run(cell)
                if moves:
                    session.move()
            assert scanned.pinned() == walked.pinned(), cell
