"""The streams, events, statistics and switches of ``torch.cuda`` go on in another process, and pin nothing."""

from __future__ import annotations

import importlib.util
import sysconfig
from collections.abc import Iterator
from pathlib import Path

import pytest
from bed import Machine, Notebook
from test_cuda import same_as_plain

pytestmark = [pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed"), pytest.mark.heavy]


@pytest.fixture
def checked(machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Notebook]:
    """A session whose copies are checked before each move, as on a cluster."""
    monkeypatch.setenv("NBOS_CHECK", "on")
    made = Notebook(machine, tmp_path)
    try:
        yield made
        assert made.trespasses() == [] and made.manifest.pinned == {}
    finally:
        made.end()


PREFETCHER = """
import torch
class Prefetcher:
    def __init__(self, batches):
        self.batches, self.stream = list(batches), torch.cuda.Stream(priority=-1)
        self.load()
    def load(self):
        with torch.cuda.stream(self.stream):
            self.next = self.batches.pop().cuda(non_blocking=True)
    def get(self):
        torch.cuda.current_stream().wait_stream(self.stream)
        batch = self.next
        batch.record_stream(torch.cuda.current_stream())
        self.load()
        return batch
source = Prefetcher(torch.arange(40.0).view(10, 4))
"""


def test_a_prefetcher_moves_with_its_stream_and_leaves_nothing_on_the_gpu(checked: Notebook) -> None:
    same_as_plain(checked, [PREFETCHER, *["source.get().sum().item(), source.stream.priority"] * 3])
    assert [it["left"] for child in checked.children for it in child.released if it["left"]] == []


def test_streams_stay_equal_or_apart_and_one_stays_current(checked: Notebook) -> None:
    shown = same_as_plain(
        checked,
        [
            "import torch; from torch import cuda; one, other, usual = cuda.Stream(), cuda.Stream(1), cuda.current_stream()",
            "one.name = 'first'; torch.cuda.set_stream(one); again, generic = torch.cuda.current_stream(), torch.Stream()",
            "again == one == torch.cuda.current_stream(), usual == torch.cuda.default_stream(), other.device.index, one.name",
            "torch.cuda.set_stream(usual); type(generic), generic.device, generic.stream_id in (0, one.stream_id)",
            "torch.cuda.current_stream() == usual",
            "torch.cuda.current_stream() == usual, torch.cuda.current_device()",
        ],
        gpus=2,
    )
    assert shown[2] == "(True, True, 1, 'first')" and shown[5] == "(True, 0)"


def test_events_keep_their_times(checked: Notebook) -> None:
    checked.show(
        "import time, torch; start, end, spare = (torch.cuda.Event(enable_timing=True) for _ in range(3)); done = torch.cuda.Event()"
    )
    timing = "start.record(); time.sleep({}); end.record(); done.record(); end.synchronize(); took = start.elapsed_time(end)"
    checked.show(timing.format(0.2))
    first = checked.move()
    assert checked.show("abs(start.elapsed_time(end) - took) < 0.01, took >= 200, done.query()") == "(True, True, True)"
    assert [checked.run(f"start.elapsed_time({it})").ename for it in ("spare", "done")] == ["ValueError"] * 2
    # The first process still has the original of `start`, and gets a copy of `end`.
    checked.show("end.record(); end.synchronize(); later = start.elapsed_time(end)")
    checked.move(first)
    assert checked.show("abs(start.elapsed_time(end) - later) < 5, later > took") == "(True, True)"
    checked.show(timing.format(0.01))
    # The new process has only the cell's own delta, as after a crash.
    checked.here = checked.start()
    assert checked.show("abs(start.elapsed_time(end) - took) < 0.01, took < later") == "(True, True)"


def test_an_event_or_a_stream_that_others_know_is_pinned(notebook: Notebook) -> None:
    notebook.run("import torch; own = torch.cuda.Stream(); shared = torch.cuda.Event(interprocess=True)")
    notebook.run("foreign = torch.cuda.get_stream_from_external(own.cuda_stream); derived = torch.cuda.ExternalStream(own.cuda_stream)")
    assert sorted(notebook.manifest.pinned) == ["derived", "foreign", "shared"]


def test_the_properties_of_a_gpu_move_and_need_none(checked: Notebook) -> None:
    look = "gpu, gpu.name, gpu.total_memory, gpu.major, f'{gpu.uuid}', gpu.uuid.bytes, about['gpu'].multi_processor_count"
    same_as_plain(checked, ["import torch; gpu = torch.cuda.get_device_properties(0); about = {'gpu': gpu}", look, "about[1] = 2", look])


def test_the_limit_and_the_peaks_of_memory_move(checked: Notebook) -> None:
    peaks = "cuda.max_memory_allocated(), cuda.max_memory_reserved(), torch.accelerator.max_memory_allocated()"
    shown = same_as_plain(
        checked,
        [
            "import torch; from torch import cuda; torch.empty(1 << 24, device='cuda').shape",
            peaks,
            "cuda.set_per_process_memory_fraction(0.01); cuda.reset_peak_memory_stats(); x = torch.empty(1 << 20, device='cuda')",
            "cuda.max_memory_allocated(), round(cuda.get_per_process_memory_fraction(), 3)",
            "cuda.set_per_process_memory_fraction(1.0); cuda.max_memory_allocated()",
            "cuda.get_per_process_memory_fraction()",
        ],
    )
    assert shown[1] == str((1 << 26,) * 3) and shown[3] == f"({1 << 22}, 0.01)"


def test_tensors_are_copied_while_torch_refuses_to_wait_for_the_gpu(checked: Notebook) -> None:
    checked.show("import torch; x = torch.ones(4, device='cuda'); torch.cuda.set_sync_debug_mode('error')")
    checked.move()
    checked.show("x += 1")
    assert checked.run("x.sum().item()").evalue == "called a synchronizing CUDA operation"
    checked.move()
    assert checked.show("torch.cuda.set_sync_debug_mode(0); x.sum().item()") == "8.0"


def test_the_default_class_of_tensors_and_the_preferred_libraries_move(checked: Notebook) -> None:
    shown = same_as_plain(
        checked,
        [
            "import torch; torch.set_default_tensor_type(torch.cuda.DoubleTensor); b = torch.backends.cuda",
            "here, there = torch.ones(2, device='cpu'), torch.ones(2)",
            "b.preferred_linalg_library('cusolver'); b.preferred_blas_library('cublaslt')",
            "here.device.type, there.device.type, torch.rand(1).type(), b.preferred_linalg_library().name, b.preferred_blas_library().name",
            "torch.set_default_tensor_type(torch.FloatTensor)",
            "torch.rand(1).type(), here, there",
        ],
    )
    assert shown[3] == "('cpu', 'cuda', 'torch.cuda.DoubleTensor', 'Cusolver', 'Cublaslt')"


def test_a_scaler_moves_in_the_middle_of_a_step(checked: Notebook) -> None:
    same_as_plain(
        checked,
        [
            "import torch; torch.manual_seed(0); net, scaler = torch.nn.Linear(2, 2).cuda(), torch.amp.GradScaler(growth_interval=1)",
            "one, other = (torch.optim.SGD([it], 0.1) for it in net.parameters())",
            "scaler.scale(net(torch.ones(2, device='cuda')).sum()).backward(); scaler.unscale_(other); scaler.unscale_(one)",
            "scaler.step(one); scaler.step(other)",
            "scaler.update(); net.weight.tolist(), net.bias.tolist(), scaler.get_scale()",
            "net.weight.grad.tolist()",
        ],
    )


def test_a_sparse_gradient_moves_with_its_weights(checked: Notebook) -> None:
    same_as_plain(
        checked,
        [
            "import torch; torch.manual_seed(0); table = torch.nn.Embedding(5, 2, sparse=True).cuda()",
            "table(torch.tensor([1, 3], device='cuda')).sum().backward(); gradient = table.weight.grad",
            "table.weight.tolist(), gradient is table.weight.grad, gradient.device, gradient._indices().tolist(), gradient._values()",
        ],
    )


def test_a_lazy_module_makes_its_weights_on_its_device_and_with_its_type(checked: Notebook) -> None:
    shown = same_as_plain(
        checked,
        [
            "import torch; from torch import nn; torch.manual_seed(0); x = torch.arange(6.0).view(3, 2)",
            "net, wide = nn.Sequential(nn.LazyLinear(2), nn.LazyBatchNorm1d()).cuda(), nn.LazyLinear(1).double()",
            "net(x.cuda()).device.type, wide(x.double()).dtype",
            "net[0].weight, net[1].running_mean, wide.weight",
        ],
    )
    assert shown[2] == "('cuda', torch.float64)"


TRITON = """
import torch, triton, triton.language as tl
SCALE = tl.constexpr(3)
@triton.jit
def scaled(x):
    return x * SCALE
@triton.autotune([triton.Config({"BLOCK": 64})], key=["n"])
@triton.jit(do_not_specialize=["n"])
def kernel(x, n, BLOCK: tl.constexpr):
    at = tl.arange(0, BLOCK)
    tl.store(x + at, scaled(tl.load(x + at, at < n)) + tl.sum(at), at < n)
x = torch.ones(64, device="cuda")
def compiled(block):
    code = kernel.fn.warmup(x, 64, BLOCK=block, grid=(1,)).asm["ptx"]
    return [line.split()[0] for line in code.splitlines() if line.endswith(";")]
"""


@pytest.mark.skipif(not Path(sysconfig.get_path("include"), "Python.h").exists(), reason="Triton needs the headers of Python")
def test_a_kernel_of_triton_is_compiled_again(checked: Notebook, monkeypatch: pytest.MonkeyPatch) -> None:
    """The stand-in cannot run it, but a failed launch leaves the same objects of the compiler behind."""
    monkeypatch.setenv("TRITON_CACHE_DIR", str(checked.cwd / ".triton"))
    checked.move()
    launch = "try: kernel[(1,)](x, 64)\nexcept RuntimeError as error: print(error)"
    shown = same_as_plain(checked, [TRITON, launch, "print(compiled(64))", launch, "print(compiled(256))"])
    assert "operation not supported" in shown[3] and "ld.param" in shown[2] and shown[2] != shown[4]


@pytest.mark.parametrize("code", ["options.__dict__", "vars(options)", "setattr(options, 'rate', 1)"])
def test_the_start_of_cuda_is_no_patch_of_a_cell_that_may_set_any_attribute(checked: Notebook, code: str) -> None:
    checked.show("import argparse, torch; options = argparse.Namespace()")
    checked.show(f"{code}; x = torch.ones(2).cuda(); torch.cuda.device_count(); torch.cuda.note = 5")
    assert [key for key in checked.manifest.groups if "patch:torch" in key] == ["@place:patch:torch.cuda:note"]
    checked.move()
    assert checked.show("x.device.type, x.sum().item(), torch.cuda.note") == "('cuda', 2.0, 5)"
