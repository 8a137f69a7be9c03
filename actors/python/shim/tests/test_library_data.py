"""State that a library keeps in arrays, frames, streams, iterators, queues and weak tables."""

import pytest
from beside import CRASH, MOVE, check_beside_plain, with_library
from moving import moving

DATA = """
import array, io, itertools, numpy, pandas, queue
WEIGHTS, TABLE, JOBS = numpy.zeros((2, 2)), pandas.DataFrame({"a": [1, 2]}), queue.Queue()
_same, _log, _bytes, _numbers = WEIGHTS, io.StringIO(), bytearray(1), array.array("i")
_colours, _names = itertools.cycle(["red", "red", "blue"]), iter(list("abcdefgh"))
_pairs, _back = iter(dict.fromkeys("abcdefgh").items()), reversed("abcdefgh")
def work():
    _same[0, 1] += 1; _log.write("a"); _bytes.append(1); _numbers.append(2)
    return next(_colours), next(_colours), next(_names), next(_pairs), next(_back)
def show(): return WEIGHTS, _same is WEIGHTS, TABLE.to_dict(), list(JOBS.queue), _log.getvalue(), _bytes, _numbers
"""


def test_the_content_travels_and_stays_in_the_same_object(tmp_path):
    changing, asking = "lib.WEIGHTS[1] = 3; lib.TABLE['b'] = 'x'; lib.JOBS.put(1)", "lib.work(), lib.show()"
    check_beside_plain([with_library(tmp_path, DATA), changing, asking, CRASH, asking, MOVE, asking, MOVE, asking, CRASH, asking])


@pytest.mark.heavy
def test_variables_with_a_library_s_array_and_its_view_keep_their_memory_in_common(tmp_path):
    making = "whole = lib.WEIGHTS; row = whole[0]; row[0] = 1"
    check_beside_plain([with_library(tmp_path, DATA), making, MOVE, "lib.WEIGHTS, whole", "row[1] = 2; whole"])


def test_the_work_in_a_library_s_own_queue_is_not_done_twice(tmp_path):
    with moving() as session:
        session.run(with_library(tmp_path, "import queue\n_work = queue.Queue()\ndef send(it): _work.put(it)"), "lib.send('a')")
        session.move()
        assert session.run("lib._work.qsize()") == "0"


WEAK = """
import weakref
_labels = weakref.WeakKeyDictionary()
def label(it, text): _labels[it] = text
def labels(*things): return [_labels.get(it) for it in things], len(_labels)
"""


def test_an_entry_of_a_weak_table_travels_with_its_key_and_ends_with_it(tmp_path):
    making = ["class Thing: pass", "a, b = Thing(), Thing()", "lib.label(a, 'one'); lib.label(b, [2])"]
    both = "lib.labels(a, b)"
    later = ["a.size = 1", MOVE, both, "lib.label(a, 'new')", CRASH, both, "del b", "lib.labels(a)", MOVE, "lib.labels(a)"]
    check_beside_plain([with_library(tmp_path, WEAK), *making, MOVE, both, *later])


@pytest.mark.heavy
def test_a_listener_in_a_weak_table_of_classes_travels(tmp_path):
    source = WEAK + "class Pool: pass\ndef _add(cls, it): _labels.setdefault(cls, []).append(it)\ndef listens(it): return _add(Pool, it)"
    check_beside_plain([with_library(tmp_path, source), "@lib.listens\ndef f(): return 7", CRASH, "lib.labels(lib.Pool)[0][0][0]()"])


@pytest.mark.heavy
def test_a_dtype_that_spells_out_the_machine_s_byte_order_pins_nothing(tmp_path):
    source = "import numpy\nclass Header:\n    def __init__(self): self.dtype = numpy.dtype('f8').newbyteorder('<')"
    check_beside_plain([with_library(tmp_path, source), "it = lib.Header()", MOVE, "it.dtype.str"])
