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

HAS_TORCH = importlib.util.find_spec("torch") is not None
needs_torch = pytest.mark.skipif(not HAS_TORCH, reason="torch is not installed")
FAKE = Path(__file__).with_name("fakegpu.py")
INSTALL = f"exec(compile(open({str(FAKE)!r}).read(), {str(FAKE)!r}, 'exec'), made := {{'__name__': 'fakegpu'}}); made['install'](); del made"


@pytest.fixture
def gpus(tmp_path: Path) -> dict[str, list[dict[str, Any]]]:
    """Two simulated GPUs on each of two hosts."""
    found = {}
    for host, first in (("h1", 0), ("h2", 4)):
        found[host] = [{"index": first + n, "uuid": f"GPU-{host}-{n}", "simulated": str(tmp_path / f"{host}-{n}")} for n in range(2)]
        for device in found[host]:
            Path(device["simulated"]).mkdir()
    return found


@pytest.fixture
def fake_pair(pair: tuple[Child, Child]) -> Iterator[tuple[Child, Child]]:
    for one in pair:
        result = one.execute(INSTALL, silent=True)
        assert result.status == "ok", result.reply
    yield pair


def held(device: dict[str, Any], child: Child) -> int:
    """Bytes that a process has on a simulated device."""
    file = Path(device["simulated"]) / str(child.pid)
    return int(file.read_text()) if file.exists() else 0


def ok(result: Result) -> str:
    assert result.status == "ok", (result.ename, result.evalue)
    return result.text


def moves(child: Child, lent: Any) -> int:
    """How often memory has crossed the pretended bus. A cell without GPUs that asks would reach the tensors."""
    return int(ok(child.lend("print(cuda.fake.moves)", lent)))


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


# Tensors, on devices that are a pool of host memory.

TRAINING = """
import torch
from nbos_kernel.gpu import cuda
torch.manual_seed(0)
model = torch.nn.Sequential(torch.nn.Linear(8, 8), torch.nn.Tanh(), torch.nn.Linear(8, 8)); model[2].weight = model[0].weight
optimizer = torch.optim.Adam(model.parameters(), lr=0.05)
big = torch.zeros(300_000); half = big[150_000:]; table = {'rows': [big[:10]]}
def make(kept): return lambda: kept
weight_of = make(model[0].weight)
def train():
    optimizer.zero_grad(); loss = model(torch.ones(4, 8)).pow(2).sum(); loss.backward(); optimizer.step()
    half.add_(1); cuda.fake.put()
    return round(loss.item(), 4)
"""
CHECK = """
(model[2].weight is model[0].weight is weight_of() is optimizer.param_groups[0]['params'][0], weight_of() in optimizer.state,
 half._base is big, table['rows'][0]._base is big, big.untyped_storage()._cdata == half.untyped_storage()._cdata == table['rows'][0].untyped_storage()._cdata)
"""
WHERE = "cuda.fake.position(big.untyped_storage()), cuda.fake.position(weight_of().untyped_storage()), sum(cuda.fake.held()) > 0"


@needs_torch
@pytest.mark.heavy
def test_a_training_moves_between_hosts_cell_by_cell(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    manifest, losses = Manifest(), []
    first = fake_pair[0].lend(TRAINING + "cuda.fake.put()", gpus["h1"])
    assert ok(first) == ""
    manifest.take(first, "h1")
    for turn in range(4):
        here = fake_pair[turn % 2]
        assert manifest.follow(here) == []
        result = here.lend("print(train(), all(" + CHECK.strip() + "), " + WHERE + ")", gpus[here.host])
        loss, *rest = ok(result).split()
        losses.append(float(loss))
        assert rest == ["True", "0", "0", "True"], result.text
        assert released(here)["took_us"] < 1e6
        manifest.take(result, here.host)
        assert ok(here.execute(WHERE)) == "(None, None, True)"
        here.vacate([it["index"] for it in gpus[here.host]])
        assert ok(here.execute(WHERE)) == "(None, None, False)"
    last = Child("h3").ready()
    try:
        ok(last.execute(INSTALL, silent=True))
        assert manifest.restore(last) == []
        assert ok(last.execute(CHECK)) == "(True, True, True, True, True)"
        assert ok(last.execute("half[0].item(), big[0].item(), optimizer.state[weight_of()]['step'].item()")) == "(4.0, 0.0, 4.0)"
        assert ok(last.lend(WHERE, gpus["h2"])) == "(0, 0, True)"
        straight = last.execute(TRAINING.replace("from nbos_kernel.gpu import cuda", "") + "[train() for _ in range(4)]")
        assert straight.text == str(losses)
    finally:
        last.end()


@needs_torch
def test_a_cell_that_finds_no_room_on_its_gpu_does_not_run(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child = fake_pair[0]
    ok(child.lend("import torch\nfrom nbos_kernel.gpu import cuda\nkept = torch.zeros(1000); ran = []; cuda.fake.put(kept)", gpus["h1"]))
    ok(child.execute("cuda.fake.full = 'out of memory'"))
    refused = child.lend("ran.append(1)", gpus["h1"])
    assert refused.ename == "Failed" and refused.evalue.startswith("NB0910") and ok(child.execute("ran")) == "[]"
    ok(child.execute("cuda.fake.full = None"))
    assert ok(child.lend("cuda.fake.position(kept.untyped_storage())", gpus["h1"])) == "0"


@needs_torch
def test_what_a_history_holds_is_reported_with_the_device_it_is_on(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child = fake_pair[0]
    ok(child.lend("import torch\nfrom nbos_kernel.gpu import cuda\nw = torch.ones(1000, requires_grad=True)\ndef f():\n    h = w * 1; h[:].exp_(); cuda.fake.put(h)\n"
                  "    return h.sum()\nloss = f()", gpus["h1"][1:]))
    (left,) = released(child, left=1)["left"]
    assert left["index"] == 1 and left["bytes"] == 4000 and "backward" in left["why"]
    ok(child.lend("del loss", gpus["h1"][1:]))  # pinned to this process, which lets go of it when it has looked at what the cell did
    ok(child.lend("", gpus["h1"][1:]))
    assert released(child)["took_us"] < 1e6


@needs_torch
def test_which_cells_with_tensors_need_a_gpu(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child = fake_pair[0]
    ok(child.lend("import torch\nfrom nbos_kernel.gpu import cuda\nmine = torch.zeros(3); host = torch.ones(3); losses = [0.5, host.mean()]; cuda.fake.put(mine)\n"
                  "layer = torch.nn.Linear(2, 2)\nclass Net(torch.nn.Module): pass\ndef go(): return layer(host)", gpus["h1"]))

    def why(code: str) -> str | None:
        child.send({"t": "touches", "id": 3, "code": code, "of": []})
        return child.frame()[0]["gpu"]["why"]

    for code in ("losses", "host.mean().item(), host.shape", "[float(it) for it in losses]", "host + 1", "len(losses)"):
        assert why(code) is None, code
    for code, because in (("mine", "tensor of a GPU"), ("host.to(x)", ".to may move it"), ("host.cuda()", "cuda"), ("go()", "torch.nn"), ("torch.ones(1)", "torch"),
                          ("layer", "torch.nn"), ("Net()", "torch.nn"), ("losses[1].backward()", "backward")):
        assert because in (why(code) or "nothing"), code


# Copies that stay on the devices.

KEEP = "import torch, numpy as np\nfrom nbos_kernel.gpu import cuda\nmine = torch.arange(1000.0); view = mine[1:]; x = 0; cuda.fake.put(mine)"


@needs_torch
def test_a_session_keeps_its_copies_while_nobody_reaches_them(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child, lent = fake_pair[0], gpus["h1"][1:]
    ok(child.lend(KEEP, lent))
    assert released(child)["kept"] == [{"index": 1, "bytes": 4000}]
    start = moves(child, lent)
    for code in ("x += 1", "print(x)", "y = [x] * 3", "del y"):
        ok(child.execute(code))
    assert ok(child.lend("cuda.fake.position(mine.untyped_storage()), mine[3].item()", lent)) == "(0, 3.0)"
    failed = child.lend("def (:", lent)
    assert failed.ename == "SyntaxError"
    assert ok(child.lend("view[2].item()", lent)) == "3.0" and moves(child, lent) == start
    assert [it["kept"] for it in child.released] == [[{"index": 1, "bytes": 4000}]] * 5
    ok(child.lend("view[2] = 5", lent))
    assert ok(child.execute("mine[3].item()")) == "5.0"
    assert moves(child, lent) == start + 2, "to the host, and back: the cell without GPUs has reached it"
    ok(child.lend("del mine, view", lent))
    ok(child.lend("", lent))  # the delta of the cell before has let go of it
    assert child.released[-1]["kept"] == []


@needs_torch
@pytest.mark.parametrize("change", [
    "mine.numpy()[3] = 7", "np.asarray(view)[2] = 7", "mine[3] = 7", "array[3] = 7", "table['rows'][0].numpy()[0] = 7", "later()",
    "import gc; [it for it in gc.get_objects() if type(it) is torch.Tensor and it.shape == (1000,)][0].numpy()[3] = 7",
])
@pytest.mark.heavy
def test_a_cell_without_gpus_changes_what_the_next_one_with_gpus_sees(fake_pair: tuple[Child, Child], gpus: dict[str, Any], change: str) -> None:
    child = fake_pair[0]
    ok(child.lend(KEEP + "\ntable = {'rows': [view[2:]]}\ndef later(): view.data.numpy()[2] = 7", gpus["h1"]))
    for value in (7.0, 8.0):  # the second time with a copy that was used before
        ok(child.execute("array = mine.numpy()" if "array[3]" in change else "x = 2"))
        ok(child.execute(change.replace("7", str(int(value)))if "later" not in change else change))
        expected = 7.0 if "later" in change else value
        assert ok(child.lend("mine[3].item(), view[2].item(), table['rows'][0][0].item()", gpus["h1"])) == str((expected,) * 3)
        assert ok(child.execute("mine[3].item()")) == str(expected)


@needs_torch
def test_threads_and_callbacks_that_change_tensors_between_cells(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child = fake_pair[0]
    ok(child.lend(KEEP + "\nimport threading, asyncio, time\ndef write(value): mine.data.numpy()[3] = value\n"
                  "thread = threading.Timer(0.3, write, (7,)); thread.start()", gpus["h1"]))
    time.sleep(0.6)
    assert ok(child.lend("mine[3].item()", gpus["h1"])) == "7.0"
    ok(child.lend("async def wait():\n    await asyncio.sleep(0.3); write(8)\ntask = asyncio.create_task(wait())", gpus["h1"]))
    time.sleep(0.6)
    assert ok(child.lend("mine[3].item()", gpus["h1"])) == "8.0"
    # Seen by nobody but torch.
    ok(child.lend("handle = asyncio.get_running_loop().call_later(0.3, lambda: mine[3:4].fill_(9)) and None", gpus["h1"]))
    time.sleep(0.6)
    assert ok(child.lend("mine[3].item()", gpus["h1"])) == "9.0"
    ok(child.lend("get_ipython().events.register('pre_run_cell', lambda *_: write(mine[3].item() + 1))", gpus["h1"]))
    assert ok(child.lend("mine[3].item()", gpus["h1"])) == "10.0" and ok(child.lend("mine[3].item()", gpus["h1"])) == "11.0"


@needs_torch
def test_what_comes_from_another_host_replaces_copies(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    here, there = fake_pair
    manifest = Manifest()
    manifest.take(here.lend(KEEP, gpus["h1"]), "h1")
    for value in range(5, 9):
        assert manifest.follow(there) == []
        manifest.take(there.lend(f"mine[3] = {value}", gpus["h2"]), "h2")
        assert there.released[-1]["kept"] == [{"index": 4, "bytes": 4000}]
        assert manifest.follow(here) == []
        seen = here.lend("x += 1; mine[3].item(), view[2].item()", gpus["h1"])
        assert ok(seen) == str((float(value),) * 2) and here.released[-1]["kept"] == [{"index": 0, "bytes": 4000}]
        manifest.take(seen, "h1")


@needs_torch
def test_an_array_of_an_earlier_cell_keeps_its_values(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child = fake_pair[0]
    ok(child.lend(KEEP, gpus["h1"]))
    ok(child.execute("before = mine.detach().cpu().numpy()"))
    for _ in range(2):
        ok(child.lend("mine += 1", gpus["h1"]))
    assert ok(child.execute("before[3], mine[3].item()")) in ("(np.float32(3.0), 5.0)", "(3.0, 5.0)")


@needs_torch
def test_copies_give_way_while_a_cell_without_gpus_runs(fake_pair: tuple[Child, Child], gpus: dict[str, Any]) -> None:
    child = fake_pair[0]
    ok(child.lend(KEEP + "\nother = torch.zeros(10); cuda.fake.put(other, position=1)", gpus["h1"]))
    assert released(child)["kept"] == [{"index": 0, "bytes": 4000}, {"index": 1, "bytes": 40}]
    running = child.client.execute("import time\nwhile sum(cuda.fake.held()) > 40: time.sleep(0.01)\nprint(cuda.fake.held())")
    child.send({"t": "vacate", "indices": [0, 7]})
    assert child.result(running).text == "[0, 40]\n" and child.vacated == [[0, 7]]
    for odd in ({}, {"indices": None}, {"indices": 3}, {"indices": [[]]}):
        child.send({"t": "vacate", **odd})
    assert ok(child.lend("mine[3].item(), cuda.fake.held()", gpus["h1"])) == "(3.0, [4000, 40])"
    assert len(child.vacated) == 5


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
