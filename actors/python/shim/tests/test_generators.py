"""Generators go on in another process: those of libraries always, and the user's if they ask for it."""

import gc
import itertools
import pickle
import random
import sys
import textwrap
import weakref
from types import CellType

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

from nbos_kernel.compat import generator_frames

pytestmark = pytest.mark.skipif(sys.version_info < (3, 11), reason="Python 3.10 keeps frames outside their generators")

LIBRARY = """
NOTHING, PAD = object(), "no value"
def totals(rows, *more, last=NOTHING, **named):
    total = 0
    for key, row in rows.items():
        for it in row:
            total += it
            yield key, total, more, named, last is NOTHING
    return total
def twice(rows):
    first = yield from totals(rows)
    yield first
    yield from (first * it for it in range(3))
def listener():
    count = 0
    def bump():
        nonlocal count
        count += 100
    heard = yield bump
    while True:
        count += heard
        heard = yield count
class Reader:
    def __init__(self):
        self.step = 1
        self.items = (self.step * it for it in range(9))
def logged(path):
    try:
        yield from range(9)
    finally:
        open(path, "w").close()
def passed(source):
    yield from source
def doubled(source):
    for it in source:
        yield 2 * it
def padded():
    for it in [1, PAD]:
        yield it is PAD
def fed():
    import queue, threading
    items = queue.SimpleQueue()
    threading.Thread(target=lambda: list(map(items.put, range(9)))).start()
    while True:
        yield items.get()
level = 0
def raising():
    global level
    while True:
        level += 1
        yield
def distinct(items):
    seen = set()
    for it in items:
        if id(it) not in seen:
            seen.add(id(it))
            yield it
"""


def each_elsewhere(*cells):
    return [step for cell, change in zip(cells, itertools.cycle([CRASH, MOVE, MOVE])) for step in (change, cell)]


def test_generators_keep_their_places_and_what_they_share(tmp_path):
    made = """
rows = {'a': [1, 2], 'b': [3]}; one = lib.totals(rows, 7, k=8); both = lib.twice(rows); pairs = enumerate(both); reader = lib.Reader()
ear = lib.listener(); bump = next(ear); big = list(range(50_000)); twos = lib.doubled(big); next(one), next(pairs), next(twos)"""
    step = "bump(); reader.step += 1; big[1] = 5; next(one, None), next(pairs), ear.send(1), next(reader.items), next(twos)"
    last = "import inspect; inspect.getgeneratorstate(one), inspect.getgeneratorlocals(ear)['count'], ear.close(), list(both)"
    check_beside_plain([with_library(tmp_path, LIBRARY), made, *each_elsewhere(step, step, "rows['b'].append(4); " + step, step, last)])


def test_generators_of_known_libraries():
    pytest.importorskip("torch")
    made = """
import difflib, heapq, pandas as pd, torch
torch.manual_seed(0); df = pd.DataFrame({'k': list('xyzuvw'), 'v': range(6)})
net = torch.nn.Sequential(*[torch.nn.Linear(1, 1) for _ in range(3)])
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(torch.arange(5000)), 2, shuffle=True)
merged = heapq.merge('ac', 'bd')
its = [iter(loader), net.named_parameters(), df.iterrows(), iter(df.groupby('k')), merged, difflib.unified_diff('abc', 'xbz')]"""
    step = "net[1].weight.data += 1; [next(it) for it in its]"
    check_beside_plain([made, MOVE, step, *each_elsewhere(step, step)])


def test_a_generator_stays_if_a_copy_could_differ_or_do_harm(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "own = lambda: (it for it in range(9))")
        session.run("a, b, c, d = [lib.logged('closed')], [lib.passed(own())], [lib.doubled(own())], [lib.distinct('xyz')]")
        session.run(step := "[next(it[0]) for it in (a, b, c, d)]")
        assert session.pinned() == ["a", "b", "c", "d"]
        session.move()
        session.run("for it in a, b, c, d: it.append(1)")
        session.move()
        assert session.run("import gc, os; gc.collect(); os.path.exists('closed')") == "False"
        assert session.run(step) == "[1, 1, 2, 'y']"


def test_a_generator_stays_if_a_thread_feeds_it_or_it_knows_a_text_by_identity(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "items = lib.fed(); pads = lib.padded(); next(items), next(pads)")
        assert session.pinned() == ["items", "pads"]


def test_a_generator_changes_the_state_of_its_library(tmp_path):
    check_beside_plain([with_library(tmp_path, LIBRARY), "up = lib.raising(); next(up)", "next(up)", CRASH, "lib.level"])


def test_other_byte_code_costs_only_the_generator(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, LIBRARY), "rows = [1, 2]; twos = lib.doubled(rows); next(twos)")
        session.there.execute("__import__('sys').modules['nbos_kernel.objects.codes'].MARK += 1")
        session.hand_over()
        assert session.run("rows") == "[1, 2]"
        assert "another version of Python" in session.attempt("next(twos)").evalue


OWN = """
import numpy as np
count, rows = 0, [{'n': n} for n in range(5000)]
def counted():
    global count
    for row in rows:
        count += 1; row['n'] += 10; np.set_printoptions(precision=count)
        yield row
def leaves(tree):
    for it in tree:
        yield from leaves(it) if type(it) is list else [it]
class Base:
    def __iter__(self):
        yield from range(9)
class Scaled(Base):
    factor = 1
    def __iter__(self):
        for it in super().__iter__():
            yield it * self.factor, type(self) is Scaled
open('helper.py', 'w').write('total = 0\\ndef sums():\\n global total\\n while True:\\n  total += 1; yield total')
its = [counted(), leaves([[1, [2, 3]], [[4], 5], 6]), iter(Scaled()), (count * it for it in range(9)), __import__('helper').sums()]
del counted
"""


@pytest.mark.parametrize("each", ["[next(it) for it in its]", "[*map(next, its)]"])
def test_the_users_generators_travel_with_their_globals_on_request(each):
    look = "count, rows[:4], np.array([1 / 3]), __import__('helper').total"
    steps = each_elsewhere("Scaled.factor += 1; " + each, each, each, look, each, look)
    check_beside_plain([OWN, each, *steps], NBOS_GENERATORS="copy")


def test_a_notebook_can_ask_for_copies_of_its_generators_and_take_that_back():
    with moving() as session:
        session.run("squares = (it * it for it in range(9)); next(squares)")
        assert session.pinned() == ["squares"]
        session.run("%env NBOS_GENERATORS=copy", "next(squares)")
        assert session.pinned() == []
        session.crash()
        assert session.run("next(squares)") == "4" and session.pinned() == []
        assert session.run("%env NBOS_GENERATORS=pin", "next(squares)") == "9" and session.pinned() == ["squares"]


def test_the_users_generator_stays_if_its_end_runs_code():
    with moving(NBOS_GENERATORS="copy") as session:
        session.run("def lines():\n    with open('a', 'w') as file:\n        yield 1; file.write('x'); yield 2\nit = lines(); next(it)")
        assert session.pinned() == ["it"]
        session.move()
        session.move()
        assert session.run("list(it), open('a').read()") == "([2], 'x')"


def block(draw, depth):
    lines = []
    for _ in range(draw.randint(1, 3)):
        one, other = draw.choices("abc", k=2)
        simple = [
            f"{one} = yield a, b, c",
            f"{one} += {other} + 1000",
            f"yield from [{one}, {other}]",
            f"yield (lambda: {one})()",
            f"yield [{one} + it for it in range(2)]",
            f"del {one}; yield 0; {one} = 1",
            f"{one} += yield {other}",
        ]
        heads = [f"for {one} in range(2):", f"for {one}, {other} in zip([1, 2], (3, 4)):", f"if {one} % 2:"]
        ends = ["finally:", "except:", "except Exception:", "except (KeyError, OSError):", "except KeyError: pass\nexcept GeneratorExit:"]
        if not depth or draw.random() < 0.5:
            lines.append(draw.choice(simple))
        elif draw.random() < 0.3:
            lines.append(f"try:\n{block(draw, depth - 1)}\n{draw.choice(ends)} ran()")
        else:
            lines.append(f"{draw.choice(heads)}\n{block(draw, depth - 1)}")
    return textwrap.indent("\n".join(lines), " ")


def copy_of(it):
    if type(it) is not CellType:
        return pickle.loads(pickle.dumps(it))
    return CellType(*gc.get_referents(it))


@pytest.mark.parametrize("seed", range(4))
def test_random_generators_go_on_from_any_step(seed):
    draw, copies, ran = random.Random(seed), 0, []
    for _ in range(150):
        exec(source := f"def run(a, b=2, *, c=3):\n yield\n{block(draw, 3)}\n yield 'end'", made := {"ran": lambda: ran.append(1)})
        plain, moved, item = made["run"](1), made["run"](1), None
        next(plain), next(moved)
        while item != "end":
            if (frame := generator_frames.read(moved)) is not None:
                variables = tuple(tuple(map(copy_of, it)) for it in frame.variables)
                ran.clear()
                generator_frames.write(moved := made["run"](None), frame._replace(variables=variables, stack=copy_of(frame.stack)))
                gc.collect(0)
                assert not ran, source
                copies += 1
            assert moved.gi_frame.f_lineno == plain.gi_frame.f_lineno and type(moved.gi_yieldfrom) is type(plain.gi_yieldfrom), source
            sent = None if plain.gi_yieldfrom else draw.randrange(500)
            assert moved.send(sent) == (item := plain.send(sent)), source
    assert copies > 500


def test_a_frame_holds_its_objects_as_long_as_it_lives():
    def run(items):
        for it in items:
            yield lambda: items, it

    next(original := run(items := {1, 2}))
    frame, is_alive = generator_frames.read(original), weakref.ref(items)
    for wrong in frame._replace(stack=([],)), frame._replace(variables=((1,), (1,))):
        with pytest.raises(TypeError):
            generator_frames.write(run(None), wrong)
    generator_frames.write(copy := run(None), frame)
    del original, items, frame, wrong
    assert is_alive() == {1, 2}
    del copy
    assert is_alive() is None
