"""A set keeps its order in another process, or the user is told."""

import random

import pytest
from moving import moving

from nbos_kernel.compat import sets
from nbos_kernel.internal.objects import orders

MAKE = """
import random
def worn(size, seed=0):
    chance = random.Random(seed)
    made = {chance.choice((f"w{n}", n * 1009, n / 7, (n, "a"))) for n in range(2 * size)}
    for it in chance.sample(list(made), size - 1):
        made.remove(it)
    made.pop()
    return made
class Tags(set): pass
class Frozen(frozenset): pass
class Holder:
    shared = worn(20)
vocab, pair, long = {f"w{n}" for n in range(5000)}, {7, 15}, worn(9000)
small, frozen, tags, cold = worn(65), frozenset(worn(65)), Tags(worn(30)), Frozen(worn(30))
rows = [{"tags": worn(2 + n % 9, n), "key": frozenset(worn(6, n))} for n in range(1100)]
def listed():
    return [list(it) for it in (vocab, pair, long, small, frozen, tags, cold, Holder.shared, *(s for row in rows for s in row.values()))]
def goes_on(members):
    members.update(range(-40, 0))
    return members.pop(), list(members)
"""


@pytest.mark.parametrize("env", [{}, {"NBOS_SCANNER": "off"}], ids=["heaps", "segments"])
def test_sets_keep_their_order(env):
    with moving(**env) as session:
        before = session.run(MAKE, "print(listed())")
        for change in (session.crash, session.move):
            change()
            assert session.run("print(listed())") == before
        assert session.run("goes_on(small) == goes_on(worn(65)) and goes_on(long) == goes_on(worn(9000))") == "True"
        before = session.run("rows[5]['tags'].add('new'); print(listed())")
        session.move()
        assert session.run("print(listed())") == before
        assert session.notices == []


def test_a_set_that_is_hashed_by_addresses_keeps_its_order_or_is_named():
    with moving() as session:
        session.run("class Node:\n    def __init__(self, n): self.n = n\n    def __repr__(self): return str(self.n)")
        session.run("few = {'in': set(map(Node, range(20)))}; mixed = {None, int, len, 'a', (None, 1)}; many = set(map(Node, range(500)))")
        before = session.run("gone = set(map(Node, range(500)))", "del gone; print(few, mixed)")
        for change in (session.crash, session.move):
            change()
            assert session.run("print(few, mixed)") == before
            assert session.run("all(it in s for s in (few['in'], mixed, many) for it in s) and Node(0) not in few['in']") == "True"
            assert "NB0948: a set in 'many'" in session.notices.pop() and session.notices == []


@pytest.mark.parametrize("seed", range(3))
def test_a_copy_goes_on_as_its_original_does(seed):
    chance, original, copy = random.Random(seed), set(), set()
    for _ in range(3000):
        if chance.random() < 0.1:
            orders.fill(copy := set(), list(original), sets.plan_of(original))
        item, step = chance.randrange(300) << chance.choice((0, 5, 40)), chance.choice((set.add, set.add, set.discard, set.pop))
        for members in (original, copy):
            step(members, item) if step is not set.pop else members and members.pop()
        assert list(copy) == list(original)


@pytest.mark.parametrize(
    "items, slots",
    [([2, 1], "01100000"), ([1, 1], "01100000"), ([1, 3], "01010000"), ([1, 2], "21122222"), ([1, 2], "011000000"), ([1, 2], "01100009")],
)
def test_a_plan_that_does_not_fit_changes_nothing(items, slots):
    members = {1, 2}
    before = sets.plan_of(members)
    assert not sets.lay_out(members, items, bytes(map(int, slots)) + bytes(sets.TAIL))
    assert sets.plan_of(members) == before and list(members) == [1, 2]


def test_a_long_list_of_small_sets_moves_in_segments():
    making = "import functools; rows = [[n] for n in range(9000)]; rows[0] = functools.partial(max, [{n, 8 * n + 1} for n in range(3000)])"
    with moving() as session:
        before = session.run(making, show := "print(rows[0].args[0][::500])")
        session.crash()
        assert (session.run(show), session.notices) == (before, [])
