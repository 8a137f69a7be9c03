"""The usual work on a GPU, with whichever version of torch is installed. Each version has faults and private names of its own."""

from __future__ import annotations

import importlib.util

import pytest
from bed import Notebook
from test_cuda import same_as_plain

pytestmark = [pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed"), pytest.mark.heavy]

MODEL = """
net = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.BatchNorm1d(8), torch.nn.Dropout(), torch.nn.Linear(8, 1)).cuda()
optimizer, scaler = torch.optim.Adam(net.parameters()), torch.amp.GradScaler(); row = net[0].weight.data[1]
def epoch():
    for _ in range(3):
        optimizer.zero_grad(); loss = net(torch.randn(6, 4, device='cuda')).square().mean()
        scaler.scale(loss).backward(); scaler.step(optimizer); scaler.update()
    return loss.item(), row
"""
STREAMS = "side, other = torch.cuda.Stream(), torch.cuda.Stream(1); start, end = (torch.cuda.Event(enable_timing=True) for _ in 'ab')"
TIMED = "start.record()\nwith torch.cuda.stream(side): print(epoch())\nfor _ in range(99): side.record_event()\nend.record()"


def test_a_training_goes_on_in_another_process(notebook: Notebook) -> None:
    ask = "epoch(), start.elapsed_time(end) > 0, torch.cuda.current_device(), other.device"
    same_as_plain(notebook, ["import torch; torch.manual_seed(0);", MODEL, "epoch()", STREAMS, TIMED, "1", ask, ask], gpus=2)


def test_a_training_goes_on_after_its_gpu_was_needed(notebook: Notebook) -> None:
    cells = [
        "import torch; torch.manual_seed(0);",
        MODEL,
        "epoch()",
        "kept = net(torch.ones(2, 4).cuda()).sum()",
        "kept.backward(); epoch()",
    ]
    for cell, expected in zip(cells, notebook.machine.plainly(cells, notebook.cwd), strict=True):
        assert notebook.show(cell) == expected.text.strip()
        notebook.give_way()


def test_a_pinned_event_can_be_deleted(notebook: Notebook) -> None:
    notebook.run("import torch; shared = torch.cuda.Event(interprocess=True); weights = torch.ones(2).cuda()")
    assert notebook.show("del shared; litter = [object() for _ in range(9999)]") == "" and notebook.manifest.pinned == {}
    assert notebook.show("weights.sum().item()") == "2.0"
