"""An alias into a graph that only Python can pickle costs no new pickle, and is the same object after a crash."""

from __future__ import annotations

import random

import pytest
from beside import CRASH, MOVE, check_beside_plain
from test_heaps import fails
from test_reading import Watched, session  # noqa: F401

# ruff: noqa: F811 - the fixture is imported

# The scanner would take a large tree of the usual class, and without the links to its root it would be cut into batches.
TREE = """import xml.etree.ElementTree as ET
class Node(ET.Element): __slots__ = ()
root = ET.fromstring('<r>' + '<a x="1"><b/></a>' * {} + '</r>', ET.XMLParser(target=ET.TreeBuilder(Node)))
linked = any(it.set('up', root) for it in root)"""


@pytest.mark.parametrize("size", [300, 3000], ids=["inline", "chunks"])
def test_an_alias_needs_no_walk(session: Watched, size: int) -> None:
    session.run(TREE.format(size) + "; one = None")
    session.looks()
    for code in ("one = root[5]", "root[6][0]", "some = root[7:9]", "pair = same = one, root[1]", "len(root)"):
        session.run(code)
        assert "cell:root" not in session.looks(), code
    checks = ["one is root[5] is pair[0]", "root[6][0] in Out.values()", "some == root[7:9]", "pair is same"]
    assert fails(session, checks) == "[]"


def test_an_alias_into_large_arrays_needs_no_walk_and_hides_no_write(session: Watched) -> None:
    session.run(TREE.format(300) + "; import numpy as np; root[2].set('w', np.zeros(8_000_000))")
    session.looks()
    for code in ("root[2]", "weights = root[2].get('w')"):
        session.run(code)
        assert "cell:root" not in session.looks(), code
    session.run("weights[5_000_000] = 3; last = root[-1]")
    assert fails(session, ["weights is root[2].get('w')", "weights.sum() == 3", "last is root[-1]"]) == "[]"


# The idle kernel stands still before its first seal, until a request comes.
BEFORE_SEAL = """
import time
from nbos_kernel.internal.detect.look import Interrupted, Look
def late(look, seal=Look._seal):
    if look._give_way and any(it.core for it in look._old.values()):
        Look._seal = seal
        with open(%r, 'a') as file: file.write('idle:seal\\n')
        try:
            for _ in range(3000): look._session.chunks.check(); time.sleep(0.01)
        except Interrupted: pass
    seal(look)
Look._seal = late
"""


def test_a_cell_that_comes_while_an_appendix_is_taken_in_finds_a_seal(session: Watched) -> None:
    (spy := session.folder / "late.py").write_text(BEFORE_SEAL % str(session._log))
    session.run(f"runpy.run_path({str(spy)!r});")
    session.run(TREE.format(300))
    session.run("one = root[2]")
    session.until_idle_pass("seal")
    session.looks()
    session.run("other = root[3]")
    assert "cell:root" not in session.looks()
    assert fails(session, ["one is root[2]", "other is root[3]"]) == "[]"


def test_a_tuple_of_the_group_is_not_taken_for_a_new_slice() -> None:
    check_beside_plain([TREE.format(400) + "; pairs = [(root[1], root[2])]", "pair = pairs[0]", CRASH, "pair is pairs[0]"])


STEPS = """
{a} = root[{n}]
{a} = root[{n}]
{a} = root[{n}:{n} + 2]
{a} = {b}
{a} = [{b}]
{a} = {n}
del {a}; {a} = None
root[{n}].set('x', '{n}'); {a} = root[{n}]
root[{n}] = ET.fromstring('<a x="1"><b/></a>'); {a} = root[{n}]
type({a}) is list and {a}.append(root[{n}])
type({a}) is list and {a}.append({n})
{a} = root[{n}:{n} + 2]; box.append({a})
box.append({a})
""".strip().splitlines()
SHOWN = """
def shown(it, seen):
    if type(it) is list:
        seen.append(it)
        return [other is it for other in seen].index(True), [shown(part, seen) for part in it]
    return (it in root[:] and root[:].index(it), it.get('x')) if isinstance(it, ET.Element) else it
"""


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.heavy) for seed in range(1, 6))])
def test_random_aliases_and_changes_equal_those_of_a_plain_kernel(seed: int) -> None:
    chance, steps = random.Random(seed), [TREE.format(400), SHOWN]
    for turn in range(6):
        names = [f"{it}{turn}" for it in "abz"]
        steps.append(f"{' = '.join(names)} = 0; box = []; root.set('turn', '{turn}')")
        steps += [chance.choice(STEPS).format(a=chance.choice(names), b=chance.choice(names), n=chance.randrange(9)) for _ in range(5)]
        steps += [CRASH if turn % 3 else MOVE, f"print(shown([{', '.join(names)}, box], []))"]
    check_beside_plain(steps)
