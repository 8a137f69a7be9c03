"""The long texts of an array are not read again until the array is written, and no change to it is missed."""

import random
import sys

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving
from test_detours import LIBRARY

from nbos_kernel.internal.wire import pages

TEXTS = """import hashlib, numpy as np
text = lambda n: f'{n:07} ' * (1 + n % 60)
new = lambda first: np.array([text(first + n) if n % 97 else np.nan for n in range(20_000)], object)
a, b, items = new(0), new(1), []"""
SHOWN = "print(hashlib.md5(repr([a.tolist(), b.tolist(), items]).encode()).hexdigest())"
# A text that replaces one of its length often gets the same address.
CHANGES = (
    "a[{at}] = None; a[{at}] = text({at} + 60 * {n})",
    "b[{at}], a[{n}] = a[{n}], b[{at}]",
    "b = a[::-1].copy()",
    "a = None; a = new({n})",
    "a, b = b, a",
    "items = a[{n}:].tolist()",
    "items = [[text(n)] for n in range({n})]",
    "a[{at}] = [{n}]",
    "[it.append(1) for it in a if type(it) is list];",
    "a[: {n}] = 'short'",
    "one = a[{at}]",
    "len(a), len(b), len(items)",
)


@pytest.mark.parametrize("seed", [0, *(pytest.param(it, marks=pytest.mark.heavy) for it in range(1, 9))])
def test_random_changes_survive_crashes_and_moves(tmp_path, seed):
    draw, steps = random.Random(seed), [with_library(tmp_path, LIBRARY), TEXTS]
    for _ in range(5):
        for change in draw.choices(CHANGES, k=8):
            at = draw.choice([59, 19_979, 60 * draw.randrange(300) + 59])
            steps += [change.format(at=at, n=draw.randrange(1, 9000)), draw.choice(["len(a)", "len(b)", "len(items)", "pass", MOVE])]
        steps += [CRASH, SHOWN]
    check_beside_plain(steps)


@pytest.mark.skipif(sys.version_info < (3, 11) or bool(pages.why_untracked()), reason="the scanner takes no notes here")
def test_only_a_write_has_them_read_again(tmp_path):
    counting = """
from nbos_kernel.internal.objects.heap import Scan
def enter(scan, member, entries, usual=Scan.enter):
    print(len(entries), file=open("entries", "a"), flush=True)
    return usual(scan, member, entries)
Scan.enter = enter"""
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY + counting), TEXTS, "b = a[::-1].copy()", "len(a)")
        for code, read in ("len(a), len(b)", ""), ("first = a[:5]", ""), ("a[9000] = text(59)", "20000"):
            assert session.run("open('entries', 'w').close()", code, "print(open('entries').read())") == read, code
