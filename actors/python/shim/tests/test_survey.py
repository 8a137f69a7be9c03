"""The survey of ``integration/survey``: its verdicts, its sandbox, and a small sample."""

from __future__ import annotations

import os
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).parents[4] / "integration"))

from survey import examples, jobs, page
from survey.jobs import Job, Outcome
from survey.libraries import ASIDE, LIBRARIES

sandboxed = pytest.mark.skipif(not jobs.has_sandbox(), reason="the survey needs bubblewrap")
# No example is left out because the machine is busy.
SECONDS = 300


@sandboxed
def test_each_verdict_is_given(tmp_path):
    docstrings = {
        "moves": ["rows = [1]", "rows.append(os.sep)", "rows[5]\nTraceback (most recent call last):\nIndexError"],
        "moves_in_a_sandbox": [
            f"assert os.readlink('/proc/self/ns/net') != {os.readlink('/proc/self/ns/net')!r}",
            f"assert not os.access({str(tmp_path)!r}, os.W_OK) and os.environ['HOME'] != {str(Path.home())!r}",
        ],
        "pinned": ["numbers = (it for it in range(5))", "next(numbers)", "next(numbers)", "next(numbers)"],
        "told": ["numbers = (it for it in range(5))", "next(numbers)", "same = os.getpid()", "same = same == os.getpid()"],
        "wrong": ["same = os.getpid()", "same = same == os.getpid()"],
        "fails": ["1 / 0"],
        "varies": ["os.urandom(16)"],
    }
    venv.create(tmp_path, symlinks=True)
    (packages,) = tmp_path.glob("lib/*/site-packages")
    (packages / "tests.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})")
    texts = {name: "".join(f">>> {it}\n" for it in cells) for name, cells in docstrings.items()}
    (packages / "small.py").write_text("import os\n" + "".join(f"def {name}(): {text!r}\n" for name, text in texts.items()))
    outcomes = jobs.run(Job("small", seconds=SECONDS), str(tmp_path / "bin/python"))
    assert {it.name: it.verdict for it in outcomes} == {f"small.{name}": name.partition("_")[0] for name in docstrings}, outcomes


@sandboxed
def test_a_seeded_sample_moves():
    outcomes = jobs.run(Job("numpy", size=6, seconds=SECONDS))
    assert [it.verdict for it in outcomes if it.verdict in jobs.COUNTED] == ["moves"] * 6, outcomes


def test_each_library_has_a_workflow_that_shows_something_in_both_processes():
    for library in LIBRARIES:
        *_, before, last = examples.workflow(Path(jobs.workflow_of(library))).cells
        assert before == last and last.startswith("print("), library


def test_the_page_keeps_the_first_run_of_a_library_that_was_kept_aside(tmp_path, monkeypatch):
    monkeypatch.setattr(page, "ROOT", tmp_path)
    monkeypatch.setattr(page, "RESULTS", tmp_path)
    (tmp_path / "survey.md").write_text("Method\n" + page.MARK)
    for verdict in ("wrong", "moves"):
        for library in (min(ASIDE), "numpy"):
            page.keep(library, "abc", [Outcome(*it, 3, 0, "") for it in [("a", verdict), ("b", "fails"), ("workflow", "pinned")]])
        page.write()
    method, first, latest = (tmp_path / "survey.md").read_text().split("\n## ")
    assert method.startswith("Method") and "numpy" not in first and "missed" in first and "missed" not in latest
    assert f"| {min(ASIDE)} | 1 | 3 | 0 | 0 | 0 | 1 (100.0 %) | 1 | pinned |" in first
    assert "| **all** | 2 | 6 | 2 (100.0 %) | 0 | 0 | 0 | 2 | 0 of 2 move |" in latest
