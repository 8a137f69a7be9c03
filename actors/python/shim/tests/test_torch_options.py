"""torch's switches on another host."""

from __future__ import annotations

import pytest
from beside import check_beside_plain
from replica import Child, Manifest

pytest.importorskip("torch")


def test_the_cell_that_imports_torch_may_set_its_threads() -> None:
    first, second, session = Child("h1").ready(), Child("h2").ready(), Manifest()
    try:
        for code in ("import os; os.environ['OMP_NUM_THREADS'] = '2'", "import torch; torch.set_num_threads(1)"):
            session.take(first.execute(code), "h1")
            assert session.follow(second) == []
        assert second.execute("print(torch.get_num_threads())").text == "1\n"
    finally:
        first.end()
        second.end()


def test_a_question_for_gpus_opens_no_more_libraries_than_on_a_plain_kernel() -> None:
    hook = "import sys, torch; opened = []; sys.addaudithook(lambda event, it: event == 'ctypes.dlopen' and opened.append(it))"
    check_beside_plain([f"{hook}; torch.cuda.is_available(); print(opened)"])
