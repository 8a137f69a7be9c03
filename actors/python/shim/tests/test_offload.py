"""GPU memory of whole sessions: given back after each cell, brought to the next one, on this host or another."""

from __future__ import annotations

import importlib.util
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from replica import DEADLINE, Child, Manifest, Result

needs_torch = pytest.mark.skipif(importlib.util.find_spec("torch") is None, reason="torch is not installed")


@pytest.fixture
def gpus(tmp_path: Path) -> dict[str, list[dict[str, Any]]]:
    """Two simulated GPUs on each of two hosts."""
    found = {}
    for host, first in (("h1", 0), ("h2", 4)):
        found[host] = [{"index": first + n, "uuid": f"GPU-{host}-{n}", "simulated": str(tmp_path / f"{host}-{n}")} for n in range(2)]
        for device in found[host]:
            Path(device["simulated"]).mkdir()
    return found


def held(device: dict[str, Any], child: Child) -> int:
    """Bytes that a process has on a simulated device."""
    file = Path(device["simulated"]) / str(child.pid)
    return int(file.read_text()) if file.exists() else 0


def ok(result: Result) -> str:
    assert result.status == "ok", (result.ename, result.evalue)
    return result.text


def released(child: Child, left: int = 0) -> dict[str, Any]:
    """What the last cell with GPUs said when it gave them back."""
    assert child.released and len(child.released[-1]["left"]) == left and child.released[-1]["took_us"] >= 0
    return child.released.pop()


# Simulated devices.


def test_a_buffer_is_on_its_device_only_while_a_cell_runs(pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    here, there = pair
    manifest, devices = Manifest(), gpus["h1"]
    made = here.lend(
        "from nbos_kernel import simulated, gpus\nmodel = simulated.Buffer(1, 5000); other = [model, simulated.Buffer(0, 7)]\n"
        "from pathlib import Path; import os\nPath(gpus()[1].simulated, str(os.getpid())).read_text(), model.on_device", devices)
    assert ok(made) == "('5000', True)" and [held(it, here) for it in devices] == [0, 0]
    assert released(here)["msg_id"] == made.reply_to
    manifest.take(made, "h1")
    assert ok(here.execute("model.on_device, model is other[0]")) == "(False, True)" and not here.released
    assert manifest.follow(there) == [] and [held(it, there) for it in gpus["h2"]] == [0, 0]
    assert ok(there.lend("Path(gpus()[1].simulated, str(os.getpid())).read_text(), model is other[0], model.on_device, other[1].nbytes",
                         gpus["h2"])) == "('5000', True, True, 7)"
    assert [held(it, there) for it in gpus["h2"]] == [0, 0] and released(there)
    # One GPU: what was on the second stays where it is.
    assert ok(there.lend("model.on_device, other[1].on_device", gpus["h2"][:1])) == "(False, True)"
    assert ok(there.lend("other.clear(); Path(gpus()[0].simulated, str(os.getpid())).exists()", gpus["h2"][:1])) == "False"


def test_simulated_training_occupies_all_gpus_of_its_cell_and_can_be_interrupted(child: Child, gpus: dict[str, Any]) -> None:
    devices = gpus["h1"]
    ok(child.execute("from nbos_kernel import simulated"))
    start = time.monotonic()
    ok(child.lend("simulated.train(0.3, 1 << 33)", devices))
    assert time.monotonic() - start >= 0.3 and [held(it, child) for it in devices] == [0, 0]

    def both_are_occupied() -> None:
        end = time.monotonic() + DEADLINE
        while [held(it, child) for it in devices] != [99, 99]:
            assert time.monotonic() < end, "the devices were not occupied"
            time.sleep(0.005)

    cut = child.lend("simulated.train(60, 99)", devices, interrupt_when=both_are_occupied)
    assert cut.ename == "KeyboardInterrupt" and [held(it, child) for it in devices] == [0, 0] and released(child)


def test_a_cell_that_fails_gives_back_too_and_one_without_gpus_has_none_to_use(child: Child, gpus: dict[str, Any]) -> None:
    failed = child.lend("from nbos_kernel import simulated\nmodel = simulated.Buffer(0, 10); 1 / 0", gpus["h1"])
    assert failed.ename == "ZeroDivisionError" and held(gpus["h1"][0], child) == 0 and released(child)
    assert "NB0912" in child.execute("simulated.Buffer(0, 1)").evalue and "NB0912" in child.lend("simulated.Buffer(2, 1)", gpus["h1"]).evalue
    real = [{"index": 0, "uuid": "GPU-real"}]
    assert "NB0912" in child.lend("simulated.Buffer(0, 1)", real).evalue


def test_a_device_that_cannot_be_told_is_reported(child: Child, gpus: dict[str, Any]) -> None:
    device = gpus["h1"][0]
    child.lend("from nbos_kernel import simulated\nmodel = simulated.Buffer(0, 10)\nimport shutil; from nbos_kernel import gpus\n"
               "shutil.rmtree(gpus()[0].simulated); open(gpus()[0].simulated, 'w').close()", [device])
    assert "cannot be told" in released(child, left=1)["left"][0]["why"]


# CUDA itself: a library with its name that knows whether it was started.

DRIVER = """
static int started;
int cuInit(unsigned flags) { started = 1; return 0; }
int cuDeviceGetCount(int *count) { *count = 1; return started ? 0 : 3; }
"""
HIDDEN = {"CUDA_VISIBLE_DEVICES": ""}


@pytest.fixture
def hiding() -> Iterator[Child]:
    """A kernel on a host that shows its GPUs only to cells that have some."""
    made = Child("h1", more_env=HIDDEN).ready()
    yield made
    made.end()


@pytest.fixture
def load(tmp_path: Path) -> str:
    source, library = tmp_path / "driver.c", tmp_path / "libcuda.so.1"
    source.write_text(DRIVER)
    subprocess.run(["cc", "-shared", "-fPIC", "-Wl,-soname,libcuda.so.1", "-o", library, source], check=True)
    return f"import ctypes; driver = ctypes.CDLL({str(library)!r}); del driver\n"


START = "import ctypes; ctypes.CDLL('libcuda.so.1').cuInit(0)"


def test_a_process_tells_once_with_which_gpus_cuda_was_started(hiding: Child, gpus: dict[str, Any], load: str) -> None:
    real = [{"index": it["index"], "uuid": it["uuid"]} for it in gpus["h1"]]
    ok(hiding.execute(load))
    ok(hiding.lend("x = 1", real))
    assert hiding.cuda == [], "cuBLAS loads the driver too, without using it"
    order = len(hiding.released)
    ok(hiding.lend(START, real))
    assert hiding.cuda == [["GPU-h1-0", "GPU-h1-1"]] and len(hiding.released) == order + 1
    ok(hiding.lend(START, real))
    for others in (real[:1], real[::-1]):
        refused = hiding.lend("x = 2", others)
        assert refused.ename == "Failed" and refused.evalue.startswith("NB0911")
    assert ok(hiding.lend("x", real)) == "1" and len(hiding.cuda) == 1


def test_a_process_that_was_taken_off_its_gpus_calls_cuda_only_when_it_is_back(hiding: Child, gpus: dict[str, Any], load: str) -> None:
    real = [{"index": it["index"], "uuid": it["uuid"]} for it in gpus["h1"]]
    def aside() -> str | None:
        hiding.send({"t": "aside"})
        return hiding.frame()[0]["against"]
    def may(code: str) -> bool:
        hiding.send({"t": "touches", "id": 1, "code": code, "of": []})
        return bool(hiding.frame()[0]["gpu"]["may"])
    # Reading what it has on the GPU counts. Of two variables that share an object the other one is looked at, too.
    ok(hiding.lend(load + START + """
class Array:
    def __init__(self): self.shared, self.library, self.reads = [1], ctypes.CDLL('libcuda.so.1'), 0
    def __reduce__(self):
        reads.append(len(reads))
        return Array, ()
reads = []
array = Array()
part, numbers = array.shared, [1, 2]""", real))
    assert not may("numbers") and not may("part") and may("array")
    running = hiding.client.execute("import time\nfor n in range(20): time.sleep(0.05)\narray")
    time.sleep(0.3)
    assert "array" in (aside() or ""), "the running cell may use it"
    hiding.result(running)
    assert aside() is None
    assert not may("numbers") and may("part") and may("array")
    before = ok(hiding.execute("len(reads)"))
    ok(hiding.execute("numbers.append(3)"))
    assert hiding.scrub()
    time.sleep(0.3)
    assert ok(hiding.execute("sum(numbers), len(reads)")) == f"(6, {before})"
    hiding.send({"t": "back", "shown": ["GPU-h2-0", "GPU-h2-1"]})
    others = [{"index": it["index"], "uuid": it["uuid"]} for it in gpus["h2"]]
    assert ok(hiding.lend("array.shared is part, numbers", others)) == "(True, [1, 2, 3])"
    assert "NB0911" in hiding.lend("x = 2", real).evalue


def test_a_process_whose_memory_the_driver_cannot_move_says_so(hiding: Child) -> None:
    ok(hiding.execute("""
import sys, types
class ManagedMemory: pass
sys.modules['numba.cuda.cudadrv.driver'] = types.SimpleNamespace(ManagedMemory=ManagedMemory)
held = [ManagedMemory()]"""))
    hiding.send({"t": "aside"})
    assert hiding.frame()[0]["against"] == "numba has managed memory"


def against(child: Child, code: str) -> str | None:
    """Why the process cannot be suspended after this cell."""
    ok(child.execute(code))
    child.send({"t": "aside"})
    why = child.frame()[0]["against"]
    child.send({"t": "back", "shown": []})
    return why


def test_objects_that_the_collector_does_not_list_are_found(hiding: Child) -> None:
    """Like cupy's classes, that of a compressor is compiled and takes no part in garbage collection."""
    library = "import bz2, gc, sys, types\nsys.modules['cupy_backends.cuda.libs.nccl'] = types.SimpleNamespace(NcclCommunicator=bz2.BZ2Compressor)"
    assert against(hiding, library) is None
    held = "held = {'ranks': (bz2.BZ2Compressor(),)}\ngc.collect()\nassert not gc.is_tracked(held['ranks'])"
    assert against(hiding, held) == "cupy has a communicator of NCCL"


@needs_torch
@pytest.mark.heavy
def test_a_group_of_torch_with_nccl_is_found_beside_a_default_one_without(hiding: Child) -> None:
    """NCCL's own group needs a GPU, so torch's fake one stands under its name."""
    start = """import torch.distributed as dist
from torch.testing._internal.distributed import fake_pg
dist.init_process_group('fake', store=dist.HashStore(), rank=0, world_size=1)
dist.Backend.register_backend('nccl_standin', fake_pg._create_fake_pg, extended_api=True, devices=['cpu'])"""
    assert against(hiding, start) is None
    assert against(hiding, "group = dist.new_group(backend='nccl_standin')") == "torch has a communicator of NCCL"
    assert against(hiding, "dist.destroy_process_group(group)") is None


def test_managed_memory_of_any_library_is_found_by_asking_the_driver(tmp_path: Path) -> None:
    subprocess.run([Path(__file__).parents[4] / "integration/drivers/make", tmp_path], check=True)
    child = Child(more_env={"CUDA_VISIBLE_DEVICES": "0"}, cwd=str(tmp_path)).ready()
    start = f"""import ctypes, mmap
cuda, memory = ctypes.CDLL('{tmp_path}/libcuda.so.1'), ctypes.c_ulonglong()
assert cuda.cuInit(0) == cuda.cuCtxCreate_v2(ctypes.byref(ctypes.c_void_p()), 0, 0) == 0
with open('nvidia-uvm', 'w+b') as device: device.truncate(4096); drivers_own = mmap.mmap(device.fileno(), 0)"""
    assert against(child, start) is None
    assert against(child, "assert cuda.cuMemAllocManaged(ctypes.byref(memory), ctypes.c_size_t(100), 1) == 0") == "it has managed memory"
    assert against(child, "assert cuda.cuMemFree_v2(memory) == 0") is None
    child.end()


def test_cuda_that_was_started_without_gpus_is_known(hiding: Child, gpus: dict[str, Any], load: str) -> None:
    ok(hiding.execute(load + START))
    assert hiding.cuda == [[]]
    assert "NB0911: CUDA started in this process with no GPU" in hiding.lend("x = 2", gpus["h1"]).evalue


@pytest.mark.parametrize("code", [
    "raise RuntimeError('No CUDA GPUs are available')",
    pytest.param("import torch\ndevice = 'cuda' if torch.cuda.is_available() else 'cpu'; print(device)", marks=needs_torch),
])
def test_a_cell_that_looks_for_a_gpu_is_told_how_to_get_one(hiding: Child, code: str) -> None:
    assert hiding.execute("import os; cuda = 'x'; os.cpu_count()").stderr == ""
    told = hiding.execute(code)
    assert told.stderr == "[NB0913] this cell has no GPU, and its code has looked for one: begin the cell with %%gpu 1\n"
    assert hiding.execute(code).stderr == "", "once"
    assert hiding.cuda == [[]], "CUDA or a library has looked, and will not look again"


def test_nobody_is_told_where_the_notebook_itself_hides_gpus(child: Child) -> None:
    ok(child.execute("import os; os.environ['CUDA_VISIBLE_DEVICES'] = ''"))
    assert child.execute("raise RuntimeError('No CUDA GPUs are available')").stderr == ""


def test_what_the_host_hides_is_no_change_of_the_notebook(hiding: Child, child: Child, gpus: dict[str, Any]) -> None:
    manifest = Manifest()
    for result in (hiding.execute("import os; os.environ['MINE'] = '1'"), hiding.lend("print(os.environ['CUDA_VISIBLE_DEVICES'])", gpus["h1"]),
                   hiding.execute("os.environ['MINE'] = '2'; print(repr(os.environ['CUDA_VISIBLE_DEVICES']))")):
        ok(result)
        manifest.take(result, "h1")
    assert result.text == "''\n"
    manifest.barrier(hiding)
    assert b"CUDA_VISIBLE" not in manifest.groups["@environ"][2]
    child.host = "h2"
    assert manifest.restore(child) == []
    assert ok(child.execute("import os; os.environ['MINE'], os.environ.get('CUDA_VISIBLE_DEVICES')")) == "('2', None)"
