"""calibrate.py NBOS: sessions with real torch share stand-in GPUs, and the simulator predicts their delays. `just calibrate` runs this."""

from __future__ import annotations

import json
import math
import random
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import fmean, median
from typing import Any

from page import ROOT, facts, table, write
from servers import HOSTS, NODE, Kernel, Server, cluster, stand_in
from sharing import SETUP

INTRODUCTION = """# How close the simulator comes to real torch

Four sessions with a small BERT and 64 MiB of further weights share two stand-in GPUs for two minutes. Four cells in
five take 2 s, and the others 10 s. The simulator gets the same cells, and the costs that another session has shown
before, alone on the host. [The live day](live.md) checks scaling and moves.
"""
SESSIONS, SECONDS, PAUSE, GIB = 4, 120, 8, 65 / 1024
CELL = """%%gpu {gpus}
start = time.time()
with torch.no_grad():
    model(words)
time.sleep(max(0, start + {work} - time.time()))
print(start, time.time(), os.getpid())
"""


class Session:
    def __init__(self, server: Server) -> None:
        self.kernel, self.pids, self.held, self.after = Kernel(server), set[float](), 0.0, 0.0
        self.kernel.run(SETUP)
        self.delay()
        self.held = 0

    def delay(self, gpus: int = 1, work: float = 0) -> float:
        sent, reply = time.time(), self.kernel.run(CELL.format(gpus=gpus, work=work))
        start, end, pid = map(float, reply.stdout.split())
        self.pids.add(pid)
        self.held, self.after = self.held + reply.held, max(0, sent + reply.held - end)
        return start - sent

    def follow(self, cells: list[tuple[float, int]]) -> list[float]:
        began, delays = time.monotonic(), []
        for at, work in cells:
            time.sleep(max(0, began + at - time.monotonic()))
            delays.append(self.delay(work=work))
        return delays


def measure_costs(server: Server) -> dict[str, float]:
    probe, rival = Session(server), Kernel(server)

    def rested(gpus: int) -> float:
        server.rest(2, longest=14)
        return probe.delay(gpus)

    bind, sums = median(rested(1) for _ in range(3)), probe.after
    # The first change of the GPUs finds no spare process, and the second one does.
    new, spare = rested(2), rested(1)
    rival.run("%%gpu 2\npass")
    evicted = rested(1)
    for kernel in (probe.kernel, rival):
        server.ask("DELETE", f"kernels/{kernel.id}")
    costs = {"bind": bind, "imports": new - spare, "cuda-start": spare - evicted, "transfer": (evicted - bind) / GIB, "sums": sums / GIB}
    return {name: max(0.001, seconds) for name, seconds in costs.items()}


def plan(chance: random.Random) -> list[tuple[float, int]]:
    cells, at = [], 0.0
    while (at := at + chance.expovariate(1 / PAUSE)) < SECONDS:
        cells.append((at, chance.choice([2, 2, 2, 2, 10])))
        at += cells[-1][1]
    return cells


def simulate(nbos: Path, trace: Path, plans: list[list[tuple[float, int]]], costs: dict[str, float]) -> Any:
    # Each session begins with a cell that stands for its set-up, long before the others.
    events = [(float(number), kind, number, 0) for number in range(SESSIONS) for kind in ("open", "submit")]
    events += [(300 + at, "submit", number, work) for number, cells in enumerate(plans) for at, work in cells]
    lines = ({"t_ns": int(at * 1e9), "ev": kind, "session": it, "gpus": 1, "dur_ns": work * 10**9} for at, kind, it, work in sorted(events))
    trace.write_text("\n".join(['{"trace":"nbos"}', *map(json.dumps, lines)]))
    costs = costs | {"gpus-per-host": 2, "state": GIB, "written": 0, "load": 0}
    words = [f"--trace={trace}", "--policy=nbos", "--hosts=1", "--users=1", *(f"--cost={name}={value}" for name, value in costs.items())]
    return json.loads(subprocess.check_output([str(nbos), "sim", "--json", *words]))[0]


def main() -> None:
    nbos, python = Path(sys.argv[1]).absolute(), ROOT / "target/python-libraries/bin/python"
    head = f"{INTRODUCTION}\n{facts('calibrate').replace('release build', f'{nbos.parent.name} build')}"
    plans = [plan(random.Random(seed)) for seed in range(SESSIONS)]
    with tempfile.TemporaryDirectory() as folder:
        node = NODE + "gpus = {{ nvml = true }}\n"
        server = cluster(nbos, python, Path(folder, "cluster"), "[cluster]\nreplicas = 1\n", hosts=HOSTS[:1], node=node)
        server.variables |= stand_in(python, Path(folder, "machine"), 2)
        with server, ThreadPoolExecutor(SESSIONS) as threads:
            costs = measure_costs(server)
            sessions = [Session(server) for _ in plans]
            server.rest(2, longest=30)
            delays = sorted(sum(threads.map(Session.follow, sessions, plans), [0.0] * SESSIONS))
        run = simulate(nbos, Path(folder, "trace"), plans, costs)
    figures = [
        ("GPU-seconds held", sum(it.held for it in sessions), 3600 * run["gpu_hours"]["provisioned_gpu"]),
        (f"new processes in {len(delays)} cells", sum(len(it.pids) - 1 for it in sessions), run["traffic"]["new_processes"]),
        ("delay mean, s", fmean(delays), run["delay_s"]["mean"]),
        *((f"delay p{it}, s", delays[math.ceil(len(delays) * it / 100) - 1], run["delay_s"][f"p{it}"]) for it in (50, 90, 95)),
    ]
    rows = [(what, f"{real:.3g}", f"{ours:.3g}", f"{100 * (ours / real - 1):+.0f} %" if real else "") for what, real, ours in figures]
    text = table(["cost", *costs], [["seconds", *(f"{it:.3f}" for it in costs.values())]])
    write("calibration.md", head + text + table(["what", "live", "simulated", "difference"], rows))


if __name__ == "__main__":
    main()
