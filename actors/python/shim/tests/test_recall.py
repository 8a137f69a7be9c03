"""Nodes whose tables were not written are not read, and yet no change is missed."""

from __future__ import annotations

import _thread
import ctypes
import gc
import heapq
import os
import signal
import sys
import threading
from contextlib import closing, suppress

import pytest
from beside import CRASH, MOVE, check_beside_plain
from moving import moving
from test_idle_threads import until
from test_pages import linux_can
from test_scanner import SEEDS, Copier, Graph, Other, Plain, shape

from nbos_kernel.internal.objects import scanner
from nbos_kernel.internal.objects.heap import Scan
from nbos_kernel.internal.wire import pages
from nbos_kernel.objects.segments import Store
from nbos_kernel.objects.singletons import Singletons
from nbos_kernel.settings import collector

pytestmark = pytest.mark.skipif(not linux_can() or sys.version_info < (3, 11), reason="this Linux or Python cannot tell written tables")


def record(n):
    made = Plain()
    made.a, made.b = n + 0.5, [n + 1000, 3, 2]
    return {"x": n + 0.5, "list": [3, 2, 1] * 5, "by number": {1: n + 0.5, 2: 0}, "object": made}


@pytest.fixture
def copied():
    """A root, and a copier that has notes of it."""
    root, copier = [list(range(40_000)), dict.fromkeys(range(20_000)), [record(n) for n in range(2000)]], Copier()
    copier.copy(root)
    copier.copy(root)
    assert copier.recalled > 0
    return root, copier


@pytest.mark.parametrize("seed", SEEDS)
def test_no_change_of_a_random_graph_is_missed(seed):
    graph, copier, recalled = Graph(seed, 8190), Copier(), 0
    graph.root[0] += [graph.new(3) for _ in range(1500)]
    root = [[0] * 40_000, graph.root]
    for step in range(25):
        for _ in range(graph.chance.choice((1, 3, 30))):
            graph.change()
        if step % 7 == 6:
            gc.collect()
        assert shape(copier.copy(root)[1]) == shape(graph.root), step
        recalled += copier.recalled
    assert recalled > 0


WRITES = """
it['x'] += 1; it['x'] += 1
it['x'] = it.pop('x')
it.popitem(); it['other'] = 1
it['by number'][1] += 1; it['by number'][1] += 1
it['by number'].clear(); it['by number'].update({1: 0, 2: 0})
it['list'].pop()
it['list'].append(it['list'].pop() + 1)
it['list'].reverse()
heapq.heapify(it['list'])
it['list'].clear(); it['list'] += [7] * 15
for _ in range(200): it['object'].a += 1
del it['object'].a; it['object'].a = 0.5
it['object'].c = 1
it['object'].__class__ = Other
it['object'].__dict__ = {'a': 1, 'b': 2}
root.append(vars(it['object']))
root[0][20_000] = it
root[0].pop()
root[1][10_000] = []
root[1][10_000].append(1)
"""


def test_every_way_to_write_is_found(copied):
    root, copier = copied
    for at, code in enumerate(WRITES.strip().splitlines()):
        exec(code, {"it": root[2][at * 97], "root": root, "heapq": heapq, "Other": Other})
        copy = copier.copy(root)
        assert shape([copy[2][::97], copy[3:]]) == shape([root[2][::97], root[3:]]), code
        assert (list(map(type, copy[0])), copy[1]) == (list(map(type, root[0])), root[1]), code


def test_unwritten_sets_and_their_tuples_and_texts_are_not_read():
    root, copier = [{(n, str(n)) for n in range(40_000)}, [f"{n:300}" for n in range(40_000)]], Copier()
    copier.copy(root)
    copier.copy(root)
    assert copier.recalled > 80_000 - 4 * 512, "only the items on the two edges of each table are read"
    changes = "it[0].pop()", "it[0].remove((9, '9')); it[0].add((len(it), 'new'))", "it[1][9] = None; it[1][9] = f'{len(it):300}'"
    for code in changes:
        exec(code, {"it": root})
        for _ in range(2):
            assert list(map(list, copier.copy(root))) == list(map(list, root)), code


@pytest.mark.parametrize("at", [0, 39_999])
@pytest.mark.parametrize("made", ["n + 0.5", "(n, 1)", "[n]", "f'{n:300}'"])
def test_a_new_item_at_an_old_address_is_found_on_the_edges_of_a_table(at, made):
    new, copier = eval(f"lambda n: {made}"), Copier()
    root = [list(map(new, range(40_000))), {n: new(n) for n in range(40_000)}, {str(n): new(n) for n in range(40_000)}]
    copier.copy(root)
    for table, key in zip(root, (at, at, str(at))):
        table[key] = None
        table[key] = new(-1)
    assert copier.copy(root) == root


def test_a_recalled_set_is_encoded_again_when_its_units_are_gone():
    root, copier = [set(range(40_000))], Copier()
    Copier().copy(root)
    assert copier.copy(root) == root and copier.recalled > 0


def test_a_write_of_a_pickle_hook_is_found_by_the_next_scan(copied):
    root, copier = copied
    copier.copy(root, hook=lambda: root[0].__setitem__(20_000, -1))
    assert copier.copy(root)[0] == root[0]


def test_all_is_read_beside_a_thread_that_threading_does_not_know(copied):
    root, copier = copied
    started, end = threading.Event(), threading.Event()
    thread = _thread.start_new_thread(lambda: (started.set(), end.wait()), ())
    started.wait()
    copier.copy(root)
    end.set()
    until(lambda: thread not in sys._current_frames())
    assert copier.recalled == 0


def test_all_is_read_while_a_handler_of_a_signal_may_reach_the_data(copied):
    root, copier = copied
    for handler, may_recall in [(lambda *_: None, True), (lambda *_: root.clear(), False), (root.insert, False)]:
        before = signal.signal(signal.SIGUSR1, handler)
        copier.copy(root)
        signal.signal(signal.SIGUSR1, before)
        assert (copier.recalled > 0) == may_recall


CALL_BACK = """
import ctypes
def call_back(function):
    libc, thread, callback = ctypes.CDLL(None), ctypes.c_ulong(), ctypes.CFUNCTYPE(None)(function)
    libc.pthread_create(ctypes.byref(thread), None, callback, None)
    libc.pthread_join(thread, None)
"""


def test_a_callback_from_a_native_thread_ends_a_walk_with_notes(copied):
    root, copier = copied
    exec(CALL_BACK, space := {})
    with collector.held(), closing(Scan(Store(copier.chunks, None), Singletons(), list)) as scan:
        scan.enter("root", [root])
        space["call_back"](root[2][1000]["list"].reverse)
        with pytest.raises(scanner.Refused):
            scan.protect()
    assert not scan.was_alone
    assert copier.copy(root)[2][1000]["list"] == [1, 2, 3] * 5


def test_a_change_by_a_native_callback_in_the_middle_of_a_capture_survives():
    intrude = """
from nbos_kernel.internal.objects.heap import Scan, _may_take_notes
def intrude(frame, event, _):
    if frame.f_code is Scan.protect.__code__:
        sys.setprofile(None)
        assert _may_take_notes()
        call_back(rows[30_000].reverse)
"""
    with moving() as session:
        session.run(
            CALL_BACK, intrude, "import sys; rows = [[n, 0] for n in range(40_000)]", "len(rows)", "sys.setprofile(intrude)", "len(rows)"
        )
        session.crash()
        assert session.run("rows[30_000]") == "[0, 30000]"


def test_no_note_outlives_a_node_that_dies_with_its_scan(copied):
    root, copier = copied
    with collector.held(), closing(Scan(Store(copier.chunks, None), Singletons(), list)) as scan:
        scan.enter("root", [root, [[2] * 5000]])
        scan.protect()
    copier.copy(root)
    assert scan.recalled > 0 == copier.recalled


def test_a_buffer_on_the_same_pages_hides_no_write(copied):
    root, copier = copied
    table = (ctypes.c_char * 320_000).from_address(ctypes.c_size_t.from_address(id(root[0]) + 24).value)
    view = memoryview(table).cast("B")
    root[0][20_000] = -1
    pages.look(view, 1)[1](0, view, b"1" * 16)
    assert copier.copy(root)[0] == root[0]
    root[0][20_000] = -2
    copier.copy(root)
    assert pages.look(view, 1)[0] == [pages.UNKNOWN]


def test_numbers_of_an_interrupted_capture_are_not_taken_for_later_ones(copied):
    root, copier = copied
    blocks = [~it for it in scanner.tokens_at([id(root)])]
    root[0][20_000] = [[n] for n in range(7000)]
    with pytest.raises(ZeroDivisionError):
        copier.copy(root, hook=lambda: 1 / 0)
    scanner.call(b"keep", blocks)
    root.insert(0, [[-n] for n in range(20_000)])
    with suppress(scanner.Refused):
        assert shape(copier.copy(root)) == shape(root)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_trusts_no_note(copied):
    root, copier = copied
    if (child := os.fork()) == 0:
        try:
            root[0][20_000] = -1
            os._exit(copier.copy(root)[0] != root[0])
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.parametrize(
    "change,asked",
    [
        ("rows[30_000]['at'].n += 1", "sum(it['at'].n for it in rows)"),
        ("nan = rows[30_000]['gap'][0]", "nan in rows[30_000]['gap']"),
        ("part = rows[30_000]['gap']; part.append(1)", "part is rows[30_000]['gap'], part"),
        ("Key.__hash__ = lambda it: it.n", "sum(key.n for key in index)"),
        ("last = rows.pop(); del rows", "last['at'] in index, len(index)"),
    ],
)
def test_a_change_after_cells_that_only_read_survives(change, asked):
    key = "class Key:\n    def __init__(self, n): self.n = n"
    made = "rows = [{'at': Key(n), 'gap': [float('nan')]} for n in range(40_000)]; index = {it['at']: 1 for it in rows}"
    check_beside_plain([key, made, "len(rows)", "len(index)", change, "len(index)", CRASH, asked, MOVE, asked])
