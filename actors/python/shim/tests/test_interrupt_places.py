"""An interrupt may come at any place of a cell. One before the cell's code ends the cell, and the next cell runs in any case."""

from __future__ import annotations

import importlib.util
import itertools
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from bed import Notebook
from replica import Child, Result
from test_deferred import CELLS, Late
from test_files import APART

LOCKS = r"/threading\.py"


def sweep(child: Child, files: str, run: Callable[[], Result]) -> Iterator[str]:
    """Runs a cell once for each of its places in `files`, with an interrupt there. Gives the places."""
    notes = Path(child.dir, "places")
    notes.touch()
    child.execute(f"import sys; sys.path.append({str(Path(__file__).parent)!r}); import aiming; aiming.install({str(notes)!r}, {files!r})")
    for count in itertools.count():
        result, places = run(), notes.read_text().splitlines()
        if len(places) == count:
            assert result.status == "ok" and count > 10
            return
        print(places[-1])
        if "Error in callback" in result.text:
            places[-1] = "after a callback"  # IPython lets an interrupt end only the callback that it hits
        assert result.ename == "KeyboardInterrupt" or (result.status == "ok" and places[-1].startswith("after")), result
        yield places[-1]


@pytest.mark.parametrize("files", [pytest.param(LOCKS, id="locks"), pytest.param(".", id="all", marks=pytest.mark.heavy)])
def test_a_cell_whose_files_go_to_other_hosts(files: str, tmp_path: Path) -> None:
    child = Child(cwd=str(tmp_path), more_env=APART).ready()
    try:
        child.execute("ran = []")
        for place in sweep(child, files, lambda: child.execute("# aim\nran.append(1)", stop_on_error=False)):
            ran = child.execute("print(len(ran)); ran = []").text
            assert ran == "0\n" or (ran == "1\n" and place.startswith("after"))
    finally:
        child.end()


@pytest.mark.heavy
def test_a_cell_that_waits_for_its_variables(child: Child) -> None:
    late = Late(CELLS, set(), child)
    whole, (_, group, body) = late.manifest.rebuild()[0], late.manifest.groups["other"]

    def run() -> Result:
        assert child.apply({**whole, "groups": [], "deferred": [group]}, b"") == []
        msg_id, own, unapplied = child.client.execute("# aim\nsize = len(other)", stop_on_error=False), None, 0
        while own is None or unapplied:
            frame = child.frame()
            if frame[0]["t"] == "need":
                child.send({**whole, "id": 8, "need": frame[0]["id"], "groups": [group]}, body)
            unapplied += {"need": 1, "applied": -1, "delta": 0}[frame[0]["t"]]
            own = frame if frame[0]["t"] == "delta" else own
        return child.result(msg_id, own=own)

    for _ in sweep(child, LOCKS + "|nbos_kernel/(internal/)?run/", run):
        assert late.run("print(len(other))")[0].text == "1\n"


@pytest.mark.heavy
@pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")
def test_a_cell_that_brings_its_tensors_back(notebook: Notebook) -> None:
    notebook.show("import torch; x = torch.ones(4, device='cuda')")
    for _ in sweep(notebook.here, LOCKS + "|gpu_lease|offload|residents", lambda: notebook.run("# aim\nx.mul_(1);", lease=True)):
        assert notebook.show("print(x.sum().item())") == "4.0"
        assert not notebook.here.holds_for_work() and notebook.give_way() == 0
