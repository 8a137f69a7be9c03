"""What a kernel's process does with a real GPU between its cells: `just gpu`, on a machine with an NVIDIA GPU.

Two kernel processes (the replica's end of their side channels is this script) take turns on device 0: one fills it with 1 to 64 GiB
of tensors and runs another cell, for which nothing has to move. Then it gives way, the other takes all of the device, and the first
goes on where it was. Beside the times stands what a plain copy of page-locked memory takes over the same bus. At the end a small training
has to show the same losses whether the other kernel takes the device between its cells or not; a cell runs two more processes; and
the driver suspends a third kernel. Memory is read from nvidia-smi, outside
the processes. The training notebooks of the tests run too (`examples.py`). Writes docs/internals/results/gpu.md.

Without a GPU it says so, measures nothing, and rehearses the same turns with a few MiB on the stand-ins of integration/drivers,
so that time on a machine that has one is not spent on mistakes in this file.
"""

from __future__ import annotations

import ctypes
import datetime
import importlib.util
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
SHIM = ROOT / "actors" / "python" / "shim"
PYTHON = ROOT / "target" / "python-tests" / "bin" / "python"
LIBRARIES = ROOT / "target" / "python-libraries" / "bin" / "python"
RESULT = ROOT / "docs" / "internals" / "results" / "gpu.md"
SIZES_GIB = (1, 2, 4, 8, 16, 32, 64)
REHEARSED_MIB = (16, 64)
# What the process keeps of the device as long as it lives (CUDA's context and loaded kernels) is some hundred MiB.
CONTEXT_MIB = 1500
GIB = 1 << 30
# So many cells of each kind are timed; the one in the middle counts.
CELLS = 15
# By how much the first line of a cell with GPUs may come later than that of one without, in milliseconds.
TARGET_MS = 5

# How a cell makes a tensor on the device, puts a module there, knows what is there, and reads the device's memory in MiB.
REAL = """
import subprocess, time, torch
def make(how, *size, **rest): return how(*size, device='cuda', **rest)
def place(module): return module.to('cuda')
def settle(): torch.cuda.synchronize()
def is_there(tensor): return tensor.is_cuda
def used():
    torch.cuda.synchronize()
    seen = subprocess.run(['nvidia-smi', '--query-gpu=memory.used', '--format=csv,noheader,nounits'], capture_output=True, text=True)
    return int(seen.stdout.splitlines()[0])
"""
PRETENDED = """
def used():
    free, total = torch.cuda.mem_get_info()
    return (total - free) >> 20
"""
# Bytes each second that page-locked memory crosses the bus with, to the device and back: a GiB at most, as often as the size asks for.
PLAIN = """
def plain(size):
    part = min(size, 2**30)
    host = torch.empty(part, dtype=torch.uint8, pin_memory=True).fill_(1)
    there, speeds = make(torch.empty, part, dtype=torch.uint8), []
    for target, source in ((there, host), (host, there)):
        target.copy_(source); settle()
        start = time.perf_counter()
        for _ in range(size // part): target.copy_(source)
        settle()
        speeds.append(size / (time.perf_counter() - start))
    return speeds
"""
TRAINING = """
torch.manual_seed(1)
net = place(torch.nn.Sequential(torch.nn.Linear(64, 256), torch.nn.Tanh(), torch.nn.Linear(256, 1)))
optimizer = torch.optim.Adam(net.parameters(), lr=0.01)
def epoch():
    for _ in range(20):
        x = make(torch.randn, 128, 64)
        loss = (net(x) - x.sin().sum(1, keepdim=True)).pow(2).mean()
        optimizer.zero_grad(); loss.backward(); optimizer.step()
    return loss.item()
"""
# The driver without torch: a context, memory, and a cell that starts two processes with memory of their own.
BARE = """
from ctypes import CDLL, byref, c_size_t, c_void_p
driver, memory = CDLL(LIBRARY), c_void_p()
assert driver.cuInit(0) == driver.cuCtxCreate_v2(byref(c_void_p()), 0, 0) == 0
"""
ALLOCATE = "assert driver.cuMemAlloc_v2(byref(memory), c_size_t({} << 20)) == 0"
FREE = "assert driver.cuMemFree_v2(memory) == 0"
WORKERS = "import subprocess, sys\nassert [it.wait(120) for it in [subprocess.Popen([sys.executable, '-c', {!r}]) for _ in range(2)]] == [0, 0]"


def smi(query: str, kind: str = "gpu") -> list[list[str]]:
    out = subprocess.run(["nvidia-smi", f"--query-{kind}={query}", "--format=csv,noheader,nounits"],
                         check=True, capture_output=True, text=True, timeout=60).stdout
    return [[part.strip() for part in line.split(",")] for line in out.splitlines() if line.strip()]


def has_gpu() -> bool:
    if shutil.which("nvidia-smi") is None:
        return False
    try:
        return bool(smi("uuid"))
    except (subprocess.SubprocessError, OSError):
        return False


def used_mib() -> int:
    return int(smi("memory.used")[0][0])


def ok(result: Any) -> str:
    if result.status != "ok":
        raise SystemExit(f"a cell failed: {result.ename}: {result.evalue}\n{result.text}")
    return str(result.text)


def main() -> int:
    real = has_gpu()
    if "--inside" not in sys.argv:
        if not real:
            print("no NVIDIA GPU here (nvidia-smi lists none): nothing is measured, docs/internals/results/gpu.md is not written; this is a rehearsal")
        subprocess.run([ROOT / ".ci" / "python", "--version"], check=True, stdout=subprocess.DEVNULL)
        os.execv(PYTHON, [str(PYTHON), str(Path(__file__).resolve()), "--inside"])
    sys.path[:0] = [str(SHIM), str(SHIM / "tests")]
    from replica import Store

    # The sessions go nowhere: their bytes are read from the side channel and dropped.
    Store.put = classmethod(lambda cls, header, body: None)  # type: ignore[method-assign]
    return measure() if real else rehearse()


def children(env: dict[str, str]) -> tuple[Any, Any]:
    from replica import Child

    # Not forked: a process that uses CUDA must not be.
    first, second = (Child(host, fork=False, deadline=1800, more_env=env).ready() for host in ("h1", "h2"))
    return first, second


def measure() -> int:
    (name, uuid, total, driver), *_ = smi("name,uuid,memory.total,driver_version")
    device = [{"index": 0, "uuid": uuid}]
    idle = used_mib()
    first, second = children({})
    rows: list[str] = []
    try:
        for child in (first, second):
            version = ok(child.lend(REAL + PLAIN + "make(torch.ones, 8).sum().item(); torch.__version__, torch.version.cuda", device))
            if child.released[-1]["left"]:
                raise SystemExit(f"a first small cell left {child.released[-1]['left']}")
        contexts = used_mib() - idle
        with_gpu, without = first_lines(first, device)
        print(f"first line after {with_gpu:.1f} ms with a GPU, {without:.1f} ms without", flush=True)
        for gib in SIZES_GIB:
            if gib * 1024 > int(total) - idle - 2 * CONTEXT_MIB or 1.5 * gib * GIB > available():
                rows.append(f"| {gib} GiB | not run: the device has {int(total) // 1024} GiB, the host {available() // GIB} GiB free |" + " |" * 9)
                continue
            after, figures = turn(first, second, device, gib * 1024, used_mib, idle, int(total) - idle - 1024)
            if after > 2 * CONTEXT_MIB:
                raise SystemExit(f"{gib} GiB: nvidia-smi still shows {after} MiB in use")
            rows.append(f"| {gib} GiB | {figures}")
            print(rows[-1], flush=True)
        losses = train(first, second, device, int(total) - idle - 2 * CONTEXT_MIB)
    finally:
        first.end()
        second.end()
    cpu = next((line.split(":")[1].strip() for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")), "?")
    RESULT.write_text(f"""# GPU memory between cells, on a real device

- date: {datetime.date.today().isoformat()}
- GPU: {name}, driver {driver}, torch and its CUDA {version}
- machine: {os.cpu_count()} × {cpu}
- command: `just gpu`

Two kernel processes take turns on one GPU.

- If no other kernel has used the GPU, a cell's first line runs {with_gpu:.1f} ms after its request. Without a GPU,
  it takes {without:.1f} ms. The target for the difference is {TARGET_MS} ms (a small session, median of {CELLS} cells).
- A small training has the same losses whether or not the other kernel takes the GPU between its cells:
  {losses}.

The columns of the table are:

- *In cell*, *after*: MiB above the idle GPU in nvidia-smi, during the cell and after the kernel has freed the GPU.
  {contexts} MiB of that are the CUDA contexts of the two processes.
- *Out*: GB/s from the cell's end until the tensors are in host memory.
- *Next*: seconds from a request until its first line runs, if the memory is still on the GPU.
- *Free*: seconds until the GPU is free for the other kernel, and the speed.
- *Back*: seconds from a request until its first line runs, if all memory must be copied back, and the speed.
- *Plain*: GB/s of a plain copy of page-locked memory to the GPU and from it.
- *Other*: MiB that the other kernel could allocate meanwhile, of {int(total)} MiB.

| session | in cell | after | out | next | free | GB/s | back | GB/s | plain | other |
|---|---|---|---|---|---|---|---|---|---|---|
""" + "\n".join(rows) + "\n")
    # Last, because a driver that hangs must not cost the other figures.
    fitting = [gib * 1024 for gib in SIZES_GIB if gib * 1024 < int(total) - idle - CONTEXT_MIB and 1.5 * gib * GIB < available()]
    with RESULT.open("a") as page:
        page.write(examples(uuid))
        page.flush()
        page.write(by_the_driver("libcuda.so.1", device, fitting, used_mib))
    print(f"written: {RESULT.relative_to(ROOT)}")
    return 0


def rehearse() -> int:
    if importlib.util.find_spec("torch") is None:
        print("no rehearsal either: torch is not installed in target/python-tests")
        return 0
    from bed import Machine

    with tempfile.TemporaryDirectory() as folder:
        machine = Machine(Path(folder), 1)
        rehearse_turns(machine)
        print("rehearsed on stand-ins:", by_the_driver(f"{folder}/libcuda.so.1", machine.gpus, list(REHEARSED_MIB), lambda: 0), examples(None))
    return 0


def rehearse_turns(machine: Any) -> None:
    device = machine.gpus
    first, second = children(machine.env)

    def used() -> int:
        return sum(int(file.read_text()) for file in machine.folder.glob("processes/*/0")) >> 20

    try:
        for child in (first, second):
            ok(child.lend(REAL + PRETENDED + PLAIN + "make(torch.ones, 8).sum().item()", device))
        idle = used()
        with_gpu, without = first_lines(first, device)
        print(f"first line after {with_gpu:.1f} ms with a GPU, {without:.1f} ms without", flush=True)
        for mib in REHEARSED_MIB:
            after, figures = turn(first, second, device, mib, used, idle, 256)
            if after != 0:
                raise SystemExit(f"{mib} MiB: {after} MiB are still on the device")
            print(f"rehearsed with {mib} MiB: {figures}", flush=True)
        print(f"losses with and without the other kernel: {train(first, second, device, 16)}", flush=True)
    finally:
        first.end()
        second.end()


def examples(uuid: str | None) -> str:
    """The part of the page about notebooks. Those with the large libraries run where these are installed, and on a real GPU only."""
    python = LIBRARIES if uuid and LIBRARIES.exists() else PYTHON
    return subprocess.run([python, Path(__file__).with_name("examples.py"), *filter(None, [uuid])], check=True, stdout=subprocess.PIPE, text=True).stdout


def by_the_driver(library: str, device: list[dict[str, Any]], sizes: list[int], used: Callable[[], int]) -> str:
    """The part of the page about memory that torch does not know. `sizes` are in MiB."""
    from replica import Child

    child, start = Child(fork=False, deadline=1800).ready(), BARE.replace("LIBRARY", repr(library))

    def against() -> str:
        child.send({"t": "aside"})
        why = child.frame()[0]["against"]
        child.send({"t": "back", "shown": []})
        return str(why or "nothing")

    try:
        ok(child.lend(start, device))
        before = used()
        ok(child.lend(WORKERS.format(start + ALLOCATE.format(256)), device))
        left, plain = used() - before, against()
        rows = "\n".join(suspension(ctypes.CDLL(library), child, device, mib) for mib in sizes)
        ok(child.lend("assert driver.cuMemAllocManaged(byref(memory), c_size_t(1 << 20), 1) == 0", device))
        managed = against()
    finally:
        child.end()
    return f"""
## Memory of other libraries

- A cell with two more processes on the device leaves {left} MiB there.
- Against suspending a process with a bare context: {plain}. With managed memory: {managed}.

| MiB | the driver suspends, GB/s | it resumes, GB/s | then until a cell has reached the device, s |
|---|---|---|---|
{rows}
"""


def suspension(driver: ctypes.CDLL, child: Any, device: list[dict[str, Any]], mib: int) -> str:
    """A row of the table: the calls that a node makes with `release = "checkpoint"`."""
    if not hasattr(driver, "cuCheckpointProcessLock") or driver.cuInit(0) != 0:
        return f"| {mib} | not run: it takes driver 570 | | |"
    ok(child.lend(ALLOCATE.format(mib), device))
    speeds = []
    for steps in (("Lock", "Checkpoint"), ("Restore", "Unlock")):
        began = time.perf_counter()
        for step in steps:
            # Each takes 64 bytes of arguments; those of the lock begin with its timeout in milliseconds.
            if error := getattr(driver, f"cuCheckpointProcess{step}")(child.pid, (ctypes.c_uint64 * 8)(20_000 * (step == "Lock"))):
                raise SystemExit(f"{mib} MiB: cuCheckpointProcess{step} returned {error}")
        speeds.append(mib * 2**20 / (time.perf_counter() - began) / 1e9)
    began = time.perf_counter()
    ok(child.lend("assert driver.cuCtxSynchronize() == 0", device))
    reached = time.perf_counter() - began
    ok(child.lend(FREE, device))
    return f"| {mib} | {speeds[0]:.1f} | {speeds[1]:.1f} | {reached:.3f} |"


def first_lines(child: Any, device: list[dict[str, Any]]) -> tuple[float, float]:
    """Milliseconds until a cell's first line runs, with a GPU and without."""
    def time_of(run: Callable[[str], Any]) -> float:
        asked = time.time()
        return (float(ok(run("print(time.time())"))) - asked) * 1000

    times = [(time_of(lambda code: child.lend(code, device)), time_of(child.execute)) for _ in range(CELLS)]
    return statistics.median(it[0] for it in times), statistics.median(it[1] for it in times)


def turn(first: Any, second: Any, device: list[dict[str, Any]], mib: int, used: Callable[[], int], idle: int, room: int) -> tuple[int, str]:
    """One size: fill, run another cell, give way, let the other have the device, come back and find everything as it was. Returns what was
    left on the device between the two, and the figures."""
    def speed(seconds: float) -> str:
        return f"{mib * 2**20 / max(seconds, 1e-6) / 1e9:.1f}"

    made = first.lend(f"data = [make(torch.arange, {mib} * 2**17, dtype=torch.float64)]; view = data[0][1000:]\n"
                      "print(used(), data[0].sum().item())", device)
    during, checksum = ok(made).split()
    gave = first.released[-1]
    if gave["left"] or sum(it["bytes"] for it in gave["kept"]) < mib * 2**20:
        raise SystemExit(f"{mib} MiB: left on the device: {gave['left']}, as copies: {gave['kept']}")
    if int(during) - idle < mib:
        raise SystemExit(f"{mib} MiB: only {int(during) - idle} MiB were on the device during the cell")
    look = "print(time.time(), data[0].sum().item(), is_there(data[0]) and view.data_ptr() == data[0].data_ptr() + 8000)"

    def again() -> float:
        asked = time.time()
        began, found, shared = ok(first.lend(look, device)).split()
        if found != checksum or shared != "True":
            raise SystemExit(f"{mib} MiB: the tensors are not what they were")
        return float(began) - asked

    following = again()
    start = time.perf_counter()
    first.vacate([0])
    gave_way = time.perf_counter() - start
    after = used() - idle
    wanted = room - after
    take(second, device, wanted)
    came_back = again()
    ok(first.lend("del data, view", device))
    first.vacate([0])
    to_device, to_host = map(float, ok(first.lend(f"print(*plain({mib} * 2**20))", device)).split())
    return after, (f"{int(during) - idle} | {after} | {speed(gave['took_us'] / 1e6)} | {following:.3f} | {gave_way:.3f} | {speed(gave_way)} "
                   f"| {came_back:.2f} | {speed(came_back)} | {to_device / 1e9:.1f}, {to_host / 1e9:.1f} | {wanted} |")


def take(child: Any, device: list[dict[str, Any]], mib: int) -> None:
    """Fill so much of the device, and leave it."""
    taken = ok(child.lend(f"other = make(torch.empty, {mib} * 2**20, dtype=torch.uint8).fill_(1); print(other[-1].item()); del other", device))
    child.vacate([0])
    if taken.strip() != "1":
        raise SystemExit("the second kernel could not use the device")


def train(first: Any, second: Any, device: list[dict[str, Any]], room: int) -> str:
    """The losses of a training, the same with and without the other kernel on the device between its cells."""
    curves = []
    for is_disturbed in (False, True):
        ok(first.lend(TRAINING, device))
        curve = []
        for _ in range(6):
            if is_disturbed:
                first.vacate([0])
                take(second, device, room)
            curve.append(ok(first.lend("print(epoch())", device)).strip())
        curves.append(curve)
    if curves[0] != curves[1]:
        raise SystemExit(f"the losses differ: {curves[0]} alone, {curves[1]} with another kernel on the device between the cells")
    return ", ".join(f"{float(loss):.4f}" for loss in curves[0])


def available() -> int:
    """Bytes of host memory that are free to use."""
    line = next(line for line in Path("/proc/meminfo").read_text().splitlines() if line.startswith("MemAvailable"))
    return int(line.split()[1]) * 1024


if __name__ == "__main__":
    raise SystemExit(main())
