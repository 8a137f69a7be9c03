"""torch's switches on another host."""

from __future__ import annotations

import pytest
from moving import moving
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


@pytest.mark.heavy
def test_a_process_group_pins_torch_until_it_is_destroyed():
    with moving() as session:
        session.run("import torch, torch.distributed as dist; x, rows = torch.ones(2), [1]")
        session.run("dist.init_process_group('gloo', store=dist.HashStore(), rank=0, world_size=1)")
        assert session.pinned() == ["torch.*"] and len(session.notices) == 1 and "destroy_process_group" in session.notices[0]
        assert session.touches("dist.all_reduce(x)") == ["torch.*"] and session.touches("rows") == []
        session.move()
        session.run("rows.append(2)")
        session.move()
        assert session.run("dist.all_reduce(x); dist.get_world_size(), rows") == "(1, [1, 2])" and session.pinned() == ["torch.*"]
        session.run("dist.destroy_process_group()")
        assert session.pinned() == [] and len(session.notices) == 1
        session.run("dist.init_process_group('gloo', store=dist.HashStore(), rank=0, world_size=1)")
        session.crash()
        assert session.run("dist.is_initialized()") == "False" and "ran without the state of torch" in session.notices[-1]
