"""`save` and `steps`: what a save point has, and the code with which a cell goes on from it."""

from __future__ import annotations

import select
import subprocess
import sys
from collections.abc import Iterator

import pytest
from moving import Moving, moving
from replica import environment
from saving import EAGER, run_and_cut

SETUP = "import nbos_kernel, random, numpy; from nbos_kernel import steps; from tqdm import tqdm; random.seed(1); numpy.random.seed(1)"
BODY = """
    weights += numpy.random.rand(50_000)
    seen.append((item, random.random()))
print(seen, weights.sum(), len(In) > 0)
"""


@pytest.fixture
def session() -> Iterator[Moving]:
    with moving() as made:
        made.run(SETUP, EAGER)
        yield made


@pytest.mark.parametrize(
    ("magic", "loop", "place"),
    [
        ("", "nbos_kernel.steps(range(10, 15))", "before item = 13"),
        ("\n%%time\n", "tqdm(steps(random.sample('abcde', 5), resume=True), disable=True)", "with 2 iterations to go"),
        ("", "steps(enumerate(numpy.random.permutation(5)))", "between two iterations"),
    ],
)
def test_a_loop_goes_on_with_the_same_values_and_random_numbers(session: Moving, magic: str, loop: str, place: str) -> None:
    shown, point = run_and_cut(session, f"{magic}weights, seen = numpy.zeros(50_000), []\nfor item in {loop}:{BODY}", 3)
    assert (point["place"], point["resumes_unasked"]) == (place, "resume" in loop)
    assert session.run("len(seen)") == "3"
    assert session.run(point["rest"]) == shown.splitlines()[0]
    assert session.notices == [] and "_nbos_steps" not in session.manifest.groups
    assert session.run("len(In) - get_ipython().execution_count in (0, 1), In[3].count('weights')") == "(True, 3)"


def test_save_goes_on_with_the_next_statement(session: Moving) -> None:
    _, point = run_and_cut(session, "a = 1\nnbos_kernel.save()\na += 1\nprint(a)", 0)
    assert (point["place"], session.run(point["rest"])) == ("in line 2", "2")
    _, point = run_and_cut(session, "def f():\n    global a\n    a = 7\n    assert nbos_kernel.save()\n    a = 8\nf()", 0)
    assert (point["place"], point["rest"], session.run("a")) == ("in f()", None, "7")


def test_a_cut_cell_leaves_no_output_redirected(session: Moving) -> None:
    run_and_cut(session, "import contextlib, io\nwith contextlib.redirect_stdout(io.StringIO()):\n    nbos_kernel.save()", 0)
    assert session.run("print('heard')") == "heard"


def test_no_save_point_lies_inside_an_iteration(session: Moving) -> None:
    code = "n = 0\nfor i in steps(range(2)):\n    for j in steps(range(3)):\n        n += 1\n        nbos_kernel.save()"
    session.run(code)
    assert [point["place"] for point, _ in session.here.saves] == ["before i = 0", "before i = 1", "at the end of its loop"]


def test_what_cannot_go_on_says_so_before_it_begins(session: Moving) -> None:
    for code, why in [
        ("def f():\n    for i in steps(range(2), {}): ran = 1\nf()", "top level"),
        ("for i in range(1):\n    for j in steps(range(2), {}): ran = 1", "top level"),
        ("for i in enumerate(steps(range(2), {})): ran = 1", "steps(enumerate"),
        ("for i in steps((i for i in 'ab'), {}): ran = 1", "generator cannot be saved"),
        ("import heapq\nfor i in steps((lambda g: next(g) and enumerate(g))(heapq.merge('ab')), {}): ran = 1", "cannot be saved"),
        ("exec('for i in steps(range(2), {}): ran = 1')", "exec"),
    ]:
        session.run("ran = 0")
        refused = session.attempt(code.format(True))
        assert "NB0934" in refused.evalue and why in refused.evalue and session.run("ran") == "0"
        warned = session.attempt(code.format(False))
        assert warned.status == "ok" and "NB0934" in warned.stderr and "NB0901" not in warned.stderr
        assert session.here.saves[-1][0]["rest"] is None
    assert "NB0934" in session.attempt("x = 1\n%resume").stderr


def test_a_loop_over_a_new_generator_in_a_wrapper_runs(session: Moving) -> None:
    assert session.run("for i in steps(enumerate(i for i in 'ab'), resume=True): pass", "i") == "(1, 'b')"


@pytest.mark.parametrize("fate", ["the disk is full", "late"])
def test_a_failed_save_only_warns_and_all_of_it_is_sent_again(session: Moving, fate: str) -> None:
    session.run("old = numpy.ones(100_000); back = numpy.ones(100_000); a = [1]; b = [2]")
    session.here.fates = [fate]
    code = """
import colorsys, os, sys
class Once: pass
once = Once(); del old; b = a; back += 1; new = numpy.arange(100_000); os.environ['ONCE'] = '1'; numpy.set_printoptions(precision=2)
print(nbos_kernel.save())
back -= 1
"""
    assert session.run(code) == "False" and "NB0935" in session.notices[0]
    session.crash()
    found = "'old' in dir(), a is b, int(back.sum()), int(new[-1]), type(once) is Once, os.environ['ONCE'], 'Once' in In[4], numpy.get_printoptions()['precision']"  # noqa: E501
    assert session.run(found) == "(False, True, 100000, 99999, True, '1', True, 2)"


def test_an_interrupt_during_a_save_ends_the_cell_and_loses_nothing(session: Moving) -> None:
    def is_sending() -> None:
        select.select([session.here.side], [], [], 30)

    session.manifest.barrier(session.here)
    result = session.here.execute("a = numpy.arange(10**7); z = a * 2; nbos_kernel.save()", interrupt_when=is_sending)
    session.manifest.take(result, session.here.host)
    assert result.ename == "KeyboardInterrupt" and session.here.saves == []
    session.crash()
    assert session.run("int(a.sum()), int(z.sum())") == "(49999995000000, 99999990000000)" and session.pinned() == []


def test_files_belong_to_the_save_point() -> None:
    with moving(NBOS_SEPARATE_HOSTS="1") as session:
        session.run("import nbos_kernel\nopen('a', 'w').close()\nnbos_kernel.save()\nopen('b', 'w').close()")
        assert (session.here.saves[0][0]["files"], session.here.files) == (["a"], ["a", "b"])


def test_outside_nbos_they_do_nothing() -> None:
    code = "import nbos_kernel; assert list(nbos_kernel.steps(range(2), resume=True)) == [0, 1] and nbos_kernel.save() is False"
    subprocess.run([sys.executable, "-c", code], env=environment(), check=True)
