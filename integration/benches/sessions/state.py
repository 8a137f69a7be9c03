"""state.py NBOS PYTHON [PART…]: what real sessions cost beside jupyter_server and the machine's limits (`just bench-state`).

It writes docs/internals/results/state.md. With parts, such as `gpu` or `steps`, it only prints their rows. SIZE=10 makes the sessions a
hundred times smaller.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from notebooks import SESSIONS, Cell, Session
from page import ROOT, facts, write
from servers import Kernel, Server, cluster, jupyter, loopback_bytes, memory, processor_time, with_gpus

HERE = Path(__file__).resolve().parent
# In thousandths of the usual size.
SIZE = int(os.environ.get("SIZE", "1000"))
LARGE = SIZE * 1_000_000
STEPS = 20
SMALL_CELLS = 500
POOL = '[kernel]\npool = { policy = "minimum", size = 5 }\n'
STEP = "weights += 1; print(time.time())"
ON_GPU = """import torch
from transformers import AutoModelForCausalLM, AutoTokenizer, GPT2Config, Trainer
model = AutoModelForCausalLM.from_config(GPT2Config(n_layer=2, n_head=2, n_embd=64, vocab_size=1000)).cuda().eval()
x, tokens = torch.ones(1000, device="cuda"), torch.arange(8, device="cuda")[None]
"""
GPU_CELLS = ("x.sum().item()", "x += 1", "model(tokens).logits.argmax().item()")

INTRODUCTION = """# What real sessions cost

Three nbos nodes share one machine, beside one jupyter_server with the same Python. So nbos stores every byte three
times on one disk, and all its processes share the cores. "Plain" is jupyter_server. Times are medians.

At the usual size, the training has 8 million parameters, the frozen model of LoRA has 100 MB, the frame has two million
strings as Python objects, and the list has a million dictionaries. Processor time and bytes are those of one cell, and
include the work after its reply. "Sent" counts what each of the two other hosts gets.
"""

TABLES = {
    "Results": "| what | result | at most | |",
    "Cells": "| session | size | cell | ms, plain | ms, nbos | processor ms, plain | executor | standbys | nodes | sent MB |",
    "Memory and disk in MB": "| session | size | plain | executor | a standby | nodes | disk of a host |",
    "Large steps": "| what | seconds | GB/s |",
}


@dataclass
class Times:
    plain: float
    nbos: float
    sent: float


@dataclass
class Bench:
    plain: Server
    nbos: Server
    python: Path
    rows: dict[str, list[str]] = field(default_factory=lambda: {name: [] for name in TABLES})

    def row(self, table: str, *cells: object) -> None:
        self.rows[table].append(f"| {' | '.join(map(str, cells))} |")
        print(self.rows[table][-1], file=sys.stderr)

    def target(self, what: str, result: float, most: float, unit: str = "×") -> None:
        self.row("Results", what, f"{result:.2f}{unit}", f"{most:g}{unit}", "met" if result <= most else "**missed**")

    def session(self, session: Session) -> None:
        (usual, small), (large, big) = (self.notebook(session, times) for times in (1, 10))
        # The rows that speak of 1 GB are those of the larger model.
        for name, cell in (large if session.name == "LoRA" else usual).items():
            if name in ("`rows[0]`", "`df.head()`", "`model.config`"):
                self.target(f"{name}: more than on the plain server", 1000 * (cell.nbos - cell.plain), 30, " ms")
            elif name == "one inference":
                self.target("one inference with 1 GB, to the plain server", cell.nbos / cell.plain, 1.1)
            elif name == "`rows.append(…)`":
                self.target(f"{name}, to `pickle.dumps(rows)`", cell.nbos / cell.plain, 1.5)
                self.target(f"{name}: sent", cell.sent / 1e6, 1, " MB")
        grown = sum(cell.nbos for cell in large.values()) / sum(cell.nbos for cell in usual.values())
        self.target(f"{session.name}, ten times the size: time of all cells", grown, 11)
        self.target(f"the same: the executor's memory beside the data, {small / 1e6:.0f} MB before", big / 1e6, round(small / 1e6), " MB")

    def notebook(self, session: Session, times: int) -> tuple[dict[str, Times], int]:
        """The times of its cells, and the bytes that the executor needs beyond the plain kernel."""
        plain, nbos = Kernel(self.plain), Kernel(self.nbos)
        results = {}
        for cell in [Cell("imports", f"{session.imports}; N = {SIZE * times}", 1), *session.cells]:
            (wall, spent, _), (own, parts, sent) = (measure(kernel, cell) for kernel in (plain, nbos))
            figures = [f"{1000 * seconds:.0f}" for seconds in (wall, own, sum(spent), *parts)]
            self.row("Cells", session.name, f"{times}×", cell.name, *figures, f"{sent / 1e6:.2f}")
            if "append" in cell.name:
                wall = measure(plain, Cell("", "len(pickle.dumps(rows))", 3))[0]
            results[cell.name] = Times(wall, own, sent)
        del results["imports"]
        data, (executor, standbys, nodes) = memory(plain.parts()[0]), map(memory, nbos.parts())
        sizes = (data, executor, standbys // 2, nodes, max(self.nbos.disks()))
        self.row("Memory and disk in MB", session.name, f"{times}×", *(size // 10**6 for size in sizes))
        plain.delete()
        nbos.delete()
        return results, max(executor - data, 0)

    def steps(self) -> None:
        """Cells that each change every byte of a large array."""
        with tempfile.TemporaryDirectory(dir=self.nbos.folder) as folder:
            limits = json.loads(subprocess.check_output([self.python, HERE / "limits.py", str(LARGE), folder]))
        other, kernel = Kernel(self.nbos), Kernel(self.nbos)
        other.run("x = 0")
        kernel.run(f"import time, numpy as np; weights = np.random.default_rng(0).integers(2**63, size={LARGE // 8})")
        self.nbos.rest()
        alone = self.beside(lambda: time.sleep(10), other)[0]
        now = statistics.median(wait_for_reply(kernel) for _ in range(5))
        slow, disk, sync = self.beside(lambda: [kernel.run(STEP) for _ in range(STEPS)], other)
        kernel.run("%nbos durable later")
        later = statistics.median(wait_for_reply(kernel) for _ in range(5))
        for what, seconds in [*limits.items(), ("a step, from the cell's end to its reply", now), ("the same with `durable later`", later)]:
            self.row("Large steps", what, f"{seconds:.2f}", f"{LARGE / 1e9 / seconds:.2f}")
        self.target("a step of 1 GB, to hashing it and storing it on three hosts", now / limits["hash, and store on three hosts"], 1.25)
        self.target("with `durable later`, to one copy in memory", later / limits["copy in memory"], 1.5)
        self.target(f"disk of a host during {STEPS} steps, to the session", disk / LARGE, 2.5)
        self.target(f"another kernel's p99 meanwhile, to {1000 * alone:.1f} ms alone", slow / alone, 2)
        self.row("Results", "the same for a bare sync of 512 bytes on this disk; a cell needs two", f"{sync / alone:.2f}×", "", "")
        kernel.delete()
        other.delete()

    def beside(self, work: Callable[[], object], other: Kernel) -> tuple[float, int, float]:
        """The p99 of another kernel's small cells during some work, the most that a host has on its disk, and the p99 of a bare sync."""
        times, disk, syncs = [], 0, []
        with ThreadPoolExecutor() as threads, tempfile.TemporaryFile(dir=self.nbos.folder) as file:
            done = threading.Event()
            working = threads.submit(work)
            working.add_done_callback(lambda _: done.set())
            while not done.wait(0.025):
                began = time.perf_counter()
                os.pwrite(file.fileno(), bytes(512), 0)
                os.fdatasync(file.fileno())
                syncs.append(time.perf_counter() - began)
                time.sleep(0.025)
                times.append(other.run("x += 1").seconds)
                disk = max(disk, max(self.nbos.disks()) if len(times) % 4 == 0 else 0)
            working.result()
        return sorted(times)[len(times) * 99 // 100], disk, sorted(syncs)[len(syncs) * 99 // 100]

    def small(self) -> None:
        """Cells that do next to nothing, and kernels that start one after the other."""
        kernels = Kernel(self.plain), Kernel(self.nbos)
        self.nbos.rest()
        for code in ("pass", "print(1)"):
            turns = [[[kernel.run(code).seconds for _ in range(50)] for kernel in kernels] for _ in range(SMALL_CELLS // 50)]
            plain, nbos = (statistics.median(seconds for turn in turns for seconds in turn[side]) for side in (0, 1))
            self.target(f"`{code}`, to the plain server's {1000 * plain:.1f} ms", nbos / plain, 0.8)
        for kernel in kernels:
            kernel.delete()
        plain, nbos = (statistics.median(five_starts(server) for _ in range(3)) for server in (self.plain, self.nbos))
        self.target(f"five kernel starts in a row, to the plain server's {plain:.1f} s", nbos / plain, 0.1)
        with cluster(Path(self.nbos.command[0]), self.python, self.nbos.folder.with_name("pool"), POOL) as pooled:
            self.target("the same with a `[kernel] pool` of five", statistics.median(five_starts(pooled) for _ in range(3)) / plain, 0.1)

    def gpu(self) -> None:
        """Small cells of a session that has imported transformers, and is alone on its stand-in GPU."""
        servers = with_gpus(Path(self.nbos.command[0]), self.python, self.nbos.folder.with_name("gpu"))
        with servers[0], servers[1]:
            kernels = [Kernel(server) for server in servers]
            for kernel in kernels:
                kernel.run(ON_GPU)
                kernel.server.rest()
            for code in GPU_CELLS:
                turns = [[[kernel.run(code).seconds for _ in range(10)] for kernel in kernels] for _ in range(5)]
                plain, nbos = (1000 * statistics.median(seconds for turn in turns for seconds in turn[side]) for side in (0, 1))
                self.target(
                    f"`{code}` on one node with a stand-in GPU: more than the plain server's {plain:.1f} ms", nbos - plain, 20, " ms"
                )


def measure(kernel: Kernel, cell: Cell) -> tuple[float, list[float], float]:
    """The median seconds of a cell, the processor time of each part of its server, and the bytes that another host gets."""
    parts = kernel.parts()
    before, sent = [processor_time(part) for part in parts], loopback_bytes()
    wall = statistics.median(kernel.run(cell.code).seconds for _ in range(cell.runs))
    kernel.server.rest()
    spent = [(processor_time(part) - earlier) / cell.runs for part, earlier in zip(parts, before)]
    return wall, spent, (loopback_bytes() - sent) / cell.runs / 2


def wait_for_reply(kernel: Kernel) -> float:
    reply = kernel.run(STEP)
    kernel.server.rest()
    return reply.at - float(reply.stdout)


def five_starts(server: Server) -> float:
    server.rest()
    began, kernels = time.perf_counter(), []
    for _ in range(5):
        kernels.append(Kernel(server))
        kernels[-1].run("pass")
    took = time.perf_counter() - began
    for kernel in kernels:
        kernel.delete()
    return took


def main() -> None:
    nbos, python = (Path(argument).absolute() for argument in sys.argv[1:3])
    chosen, page = sys.argv[3:], f"{INTRODUCTION}\n{facts('bench-state')}"
    # The system's temporary directory may be in memory.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as folder:
        with jupyter(python, Path(folder, "plain")) as plain, cluster(nbos, python, Path(folder, "nbos")) as own:
            bench = Bench(plain, own, python)
            for part in (bench.small, bench.gpu, bench.steps):
                if not chosen or part.__name__ in chosen:
                    part()
            for session in SESSIONS:
                if not chosen or session.name in chosen:
                    bench.session(session)
    for name, head in TABLES.items():
        page += "\n".join([f"\n## {name}\n", head, "|---" * (head.count("|") - 1) + "|", *bench.rows[name], ""])
    if not chosen and SIZE == 1000:
        write("state.md", page)


if __name__ == "__main__":
    main()
