"""The stand-in for CUDA is as strict as NVIDIA's documents, because the other tests rely on it to show mistakes."""

from __future__ import annotations

import importlib.util
import os
import subprocess
import sys
import textwrap

import pytest
from bed import DEADLINE, Machine

pytestmark = [pytest.mark.heavy, pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="needs torch")]


def run(machine: Machine, code: str) -> None:
    program = "import os, time, torch\n" + textwrap.dedent(code)
    subprocess.run([sys.executable, "-c", program], env={**os.environ, **machine.env}, check=True, timeout=DEADLINE)


def test_only_copies_over_the_bus_are_counted_and_delayed(machine: Machine) -> None:
    code = """
        x = torch.ones(1 << 18).cuda()
        y = (x * 2).clone()
        began = time.monotonic()
        torch.empty(1 << 17).copy_(y[::2])
        assert time.monotonic() - began >= 0.125
        assert y.sum().item() == 1 << 19
        os._exit(0)
    """
    up, down = machine.moved()
    with machine.copying_at(4 << 20):
        run(machine, code)
    assert machine.moved() == (up + (1 << 20), down + (1 << 19) + 4)


def test_copies_with_pinned_memory_finish_at_a_synchronisation_in_stream_order(machine: Machine) -> None:
    code = """
        x, y = torch.ones(1, device="cuda"), torch.zeros(1, device="cuda")
        a, b = torch.zeros(1).pin_memory(), torch.zeros(1).pin_memory()
        main, side = torch.cuda.current_stream(), torch.cuda.Stream()
        a.copy_(x, non_blocking=True)
        first = main.record_event()
        x += 1
        b.copy_(x, non_blocking=True)
        side.synchronize()
        assert not first.query() and (a, b) == (0, 0)
        first.synchronize()
        assert (a, b) == (1, 0)
        torch.cuda.synchronize()
        assert b == 2

        x.copy_(a, non_blocking=True)
        a.fill_(7)
        assert x.item() == 7, "the buffer was reused too early"
        b.copy_(x, non_blocking=True)
        y.copy_(b, non_blocking=True)
        assert (y + 1).item() == 8

        with torch.cuda.stream(side):
            x.copy_(a.fill_(3), non_blocking=True)
        assert x.item() == 7
        main.wait_stream(side)
        assert x.item() == 3

        assert x.to("cpu", non_blocking=True).is_pinned() and torch.zeros(1).copy_(x, non_blocking=True) == 3
        batches = [torch.full((9,), n).pin_memory().cuda(non_blocking=True) for n in range(2000)]
        assert [int(it[0]) for it in batches] == list(range(2000)), "torch keeps a buffer until its copy is done"
    """
    run(machine, code)


@pytest.mark.parametrize("use", ["x + 1", "x.cpu()", "alias + 1"])
def test_a_use_of_freed_memory_is_a_lasting_error(machine: Machine, use: str) -> None:
    code = f"""
        x = torch.ones(1 << 20, device="cuda")
        alias = torch.from_dlpack(x)
        x.untyped_storage().resize_(0)
        torch.cuda.empty_cache()
        for use in (lambda: {use}, torch.cuda.synchronize):
            try:
                use()
            except torch.AcceleratorError as error:
                assert error.error_code == 700
            else:
                raise AssertionError("no fault")
    """
    run(machine, code)
